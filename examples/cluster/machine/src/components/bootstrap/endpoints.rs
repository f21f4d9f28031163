//! The URLs of the cluster's API servers.

use std::net::SocketAddr;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::{Field, Source, WatchedMap, seed_for};

/// Watches the endpoints of the `kubernetes` Service.
pub(crate) fn watch(client: kube::Client, node_name: &str) -> WatchedMap<EndpointSlice, Vec<String>> {
    let slices = Source::all::<EndpointSlice>(client, seed_for(node_name));
    WatchedMap::of(slices.fields("metadata.namespace=default,metadata.name=kubernetes"), urls)
}

fn urls(slice: &EndpointSlice) -> Option<Vec<String>> {
    let port = u16::try_from(slice.ports.as_ref()?.first()?.port?).ok()?;
    let addresses =
        slice.endpoints.items().iter().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
    Some(addresses.map(|address| format!("https://{}", SocketAddr::new(address, port))).collect())
}
