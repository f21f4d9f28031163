//! The DNS server's watches: pods, the settings ConfigMap and the host's nameservers.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::Either;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::{Source, WatchedMap};
use parking_lot::RwLock;
use tokio::sync::watch;

use super::autopath::autopath_client;
use super::config_map::ConfigMapData;
use super::forward::DnsForwarder;
use super::resolver::DnsResolver;
use super::{Config, Records, Upstreams};
use crate::service_watcher::ServiceSink;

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

/// Rebuilds the forwarder when the host's nameservers or the ConfigMap change. Never returns.
pub(super) async fn watch_settings(
    source: Option<Source>,
    upstreams: Option<watch::Receiver<Upstreams>>,
    config: &Config,
    resolver: &DnsResolver,
) {
    let maps = source.map(|source| WatchedMap::of(source, |map: &ConfigMap| map.data.clone()));
    let maps = stream::unfold(maps, async |mut maps| {
        let data: Vec<_> = maps.as_mut()?.changed(None).await.values().cloned().collect();
        Some((Either::Left(data), maps))
    });
    let upstreams = stream::unfold(upstreams, async |mut upstreams| {
        let receiver = upstreams.as_mut()?;
        receiver.changed().await.ok()?;
        let new = receiver.borrow_and_update().clone();
        Some((Either::Right(new), upstreams))
    });
    let mut changes = std::pin::pin!(stream::select(maps, upstreams));
    let (mut config, mut data) = (config.clone(), Vec::new());
    while let Some(change) = changes.next().await {
        match change {
            // Discard an invalid ConfigMap, so that it does not block later changes of the host's nameservers.
            Either::Left(new) => match build_forwarder(&config, &new, resolver) {
                Ok(_) => data = new,
                Err(error) => tracing::warn!(%error, "invalid DNS ConfigMap, keeping the previous settings"),
            },
            Either::Right(new) => {
                (config.upstreams, config.search_domains) = (new.servers, new.search_domains)
            }
        }
        match build_forwarder(&config, &data, resolver) {
            Ok(forwarder) => *resolver.forwarder.write() = Arc::new(forwarder),
            Err(error) => tracing::warn!(%error, "failed to update DNS upstreams, keeping the previous ones"),
        }
    }
    std::future::pending().await
}

fn build_forwarder(
    config: &Config,
    maps: &[ConfigMapData],
    resolver: &DnsResolver,
) -> crate::Result<DnsForwarder> {
    let amended = maps.iter().try_fold(config.clone(), Config::with_overrides)?;
    DnsForwarder::new(&amended, resolver.random.lock().fork())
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
        self.0.write().set_slice(slice);
    }

    fn remove_slice(&mut self, name: &str) {
        self.0.write().remove_slice(name);
    }

    fn retain_slices(&mut self, names: &BTreeSet<String>) {
        ServiceSink::retain_slices(&mut *self.0.write(), names);
    }
}
