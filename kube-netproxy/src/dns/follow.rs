//! What the server follows in the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::{Known, Source};
use parking_lot::RwLock;

use super::forward::Forwarder;
use super::resolver::Resolver;
use super::search::searcher;
use super::{Config, Records};
use crate::feed::Sink;

/// Knows which pod asks from which address. Has no end.
pub(super) async fn pods(source: Option<Source>, resolver: &Resolver) {
    let Some(source) = source else { return std::future::pending().await };
    let mut pods = Known::<Pod, _>::of(source, searcher);
    loop {
        let pods = pods.changed(None).await.values();
        let by_address = pods.flat_map(|(namespace, ips)| ips.iter().map(|ip| (*ip, namespace.clone())));
        *resolver.searchers.write() = by_address.collect();
    }
}

/// Lets a ConfigMap amend the settings. Has no end.
pub(super) async fn settings(source: Option<Source>, config: &Config, resolver: &Resolver) {
    let Some(source) = source else { return std::future::pending().await };
    let mut maps = Known::of(source, |map: &ConfigMap| map.data.clone());
    loop {
        let amended = maps.changed(None).await.values().try_fold(config.clone(), Config::amended);
        match amended.and_then(|config| Forwarder::new(&config, resolver.random.lock().fork())) {
            Ok(forwarder) => *resolver.forwarder.write() = Arc::new(forwarder),
            Err(error) => tracing::warn!(%error, "the settings of cluster DNS stay as they were"),
        }
    }
}

/// Records behind a lock, which is held for one change only.
pub(super) struct Shared<'a>(pub(super) &'a RwLock<Records>);

impl Sink for Shared<'_> {
    fn set_service(&mut self, service: Service) {
        self.0.write().set_service(service);
    }

    fn remove_service(&mut self, name: &str) {
        self.0.write().remove_service(name);
    }

    fn retain_services(&mut self, names: &BTreeSet<String>) {
        Sink::retain_services(&mut *self.0.write(), names);
    }

    fn set_slice(&mut self, slice: EndpointSlice) {
        self.0.write().set_slice(slice);
    }

    fn remove_slice(&mut self, name: &str) {
        self.0.write().remove_slice(name);
    }

    fn retain_slices(&mut self, names: &BTreeSet<String>) {
        Sink::retain_slices(&mut *self.0.write(), names);
    }
}
