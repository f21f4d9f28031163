//! The DNS server's watches of Nodes, pods, Services and EndpointSlices.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::{Source, WatchedMap};
use parking_lot::RwLock;
use tokio::sync::watch;

use super::Records;
use super::autopath::autopath_client;
use super::resolver::DnsResolver;
use crate::service_watcher::ServiceSink;

/// Keeps the allowed clients up to date, unless they are configured. Never returns.
pub(super) async fn watch_nodes(source: Source, resolver: &DnsResolver, has_clients: &watch::Sender<bool>) {
    if !resolver.clients.follows_nodes() {
        has_clients.send_replace(true);
        return std::future::pending().await;
    }
    let mut nodes = WatchedMap::<Node, _>::of(source, resolver.clients.networks_of);
    loop {
        resolver.clients.set_nodes(nodes.changed(None).await.values().flatten().copied());
        resolver.changed.notify_one();
        has_clients.send_replace(true);
    }
}

/// Keeps the resolver's map from pod IP to namespace up to date. Never returns.
pub(super) async fn watch_pods(source: Option<Source>, resolver: &DnsResolver) {
    let Some(source) = source else { return std::future::pending().await };
    let mut pods = WatchedMap::<Pod, _>::of(source, autopath_client);
    loop {
        let pods = pods.changed(None).await.values();
        let by_address = pods.flat_map(|(namespace, ips)| ips.iter().map(|ip| (*ip, namespace.clone())));
        *resolver.pod_namespaces.write() = by_address.collect();
    }
}

/// A `ServiceSink` that updates the shared DNS records, holding the write lock for one change at a time.
pub(super) struct LockedRecords<'a>(pub(super) &'a RwLock<Records>);

impl ServiceSink for LockedRecords<'_> {
    fn set_service(&mut self, service: Service) {
        self.0.write().set_service(service);
    }

    fn remove_service(&mut self, name: &str) {
        self.0.write().remove_service(name);
    }

    fn retain_services(&mut self, names: &BTreeSet<String>) {
        ServiceSink::retain_services(&mut *self.0.write(), names);
    }

    fn set_slice(&mut self, slice: EndpointSlice) {
        self.0.write().stage_slice(slice);
    }

    fn remove_slice(&mut self, name: &str) {
        self.0.write().stage_slice_removal(name);
    }

    fn retain_slices(&mut self, names: &BTreeSet<String>) {
        ServiceSink::retain_slices(&mut *self.0.write(), names);
    }
}
