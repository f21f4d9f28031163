//! What the server follows in the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::Either;
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::{Known, Source};
use parking_lot::RwLock;
use tokio::sync::watch;

use super::amend::Data;
use super::forward::Forwarder;
use super::resolver::Resolver;
use super::search::searcher;
use super::{Config, Records, Upstreams};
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

/// Lets the machine's servers and a ConfigMap amend the settings. Has no end.
pub(super) async fn settings(
    source: Option<Source>,
    upstreams: Option<watch::Receiver<Upstreams>>,
    config: &Config,
    resolver: &Resolver,
) {
    let maps = source.map(|source| Known::of(source, |map: &ConfigMap| map.data.clone()));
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
            // One that makes no sense must not keep later changes of the machine's servers from counting.
            Either::Left(new) => match forwarder(&config, &new, resolver) {
                Ok(_) => data = new,
                Err(error) => tracing::warn!(%error, "invalid DNS ConfigMap, keeping the previous settings"),
            },
            Either::Right(new) => {
                (config.upstreams, config.search_domains) = (new.servers, new.search_domains)
            }
        }
        match forwarder(&config, &data, resolver) {
            Ok(forwarder) => *resolver.forwarder.write() = Arc::new(forwarder),
            Err(error) => tracing::warn!(%error, "failed to update DNS upstreams, keeping the previous ones"),
        }
    }
    std::future::pending().await
}

fn forwarder(config: &Config, maps: &[Data], resolver: &Resolver) -> crate::Result<Forwarder> {
    let amended = maps.iter().try_fold(config.clone(), Config::amended)?;
    Forwarder::new(&amended, resolver.random.lock().fork())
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
