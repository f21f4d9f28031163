//! The URLs of the cluster's API servers.

use std::net::SocketAddr;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::{Field, Source, WatchedMap, seed_for};

/// Watches the endpoints of the `kubernetes` Service.
pub(crate) fn watch(client: kube::Client, node_name: &str) -> WatchedMap<EndpointSlice, Vec<String>> {
    let slices = Source::all::<EndpointSlice>(client, seed_for(node_name));
    WatchedMap::of(slices.fields("metadata.namespace=default,metadata.name=kubernetes"), urls)
}

/// Returns the URL of each endpoint, or `None` if the slice has no valid port.
fn urls(slice: &EndpointSlice) -> Option<Vec<String>> {
    let first_port = slice.ports.as_ref()?.first()?;
    let port = u16::try_from(first_port.port?).ok()?;

    let mut urls = Vec::new();
    for endpoint in slice.endpoints.items() {
        if let Some(address) = endpoint.addresses.first()
            && let Ok(ip) = address.parse()
        {
            urls.push(format!("https://{}", SocketAddr::new(ip, port)));
        }
    }
    Some(urls)
}
