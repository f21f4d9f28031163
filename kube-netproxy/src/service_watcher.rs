//! Watches the cluster's Services and EndpointSlices.

use std::collections::BTreeSet;

use futures::stream::{BoxStream, StreamExt, select};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube_ctrl_informer::{Event, Source, Versioned, decode};

use crate::compile::{SOURCE_RANGES_ANNOTATION, key};

/// Label selector that excludes objects handled by other proxies, and the EndpointSlices of headless Services.
const PROXY_LABEL_SELECTOR: &str =
    "!service.kubernetes.io/headless,!service.kubernetes.io/service-proxy-name";

/// Annotation with the time of the pod or Service change that triggered an EndpointSlice update.
pub(crate) const TRIGGER_TIME_ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";

/// Receives Service and EndpointSlice changes. Objects are keyed by `namespace/name`.
pub(crate) trait ServiceSink {
    fn set_service(&mut self, service: Service);
    fn remove_service(&mut self, name: &str);
    fn retain_services(&mut self, names: &BTreeSet<String>);
    fn set_slice(&mut self, slice: EndpointSlice);
    fn remove_slice(&mut self, name: &str);
    fn retain_slices(&mut self, names: &BTreeSet<String>);
}

/// Selects which Services and EndpointSlices are watched.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ServiceWatchScope {
    /// All Services and EndpointSlices.
    Everything,
    /// Only the objects that a Service proxy handles.
    ForProxies,
}

#[derive(Debug, Clone, Copy)]
enum ResourceKind {
    Service,
    Slice,
}

enum WatchedObject {
    Service(Box<Service>),
    Slice(Box<EndpointSlice>),
}

impl WatchedObject {
    fn metadata(&self) -> &ObjectMeta {
        match self {
            Self::Service(service) => &service.metadata,
            Self::Slice(slice) => &slice.metadata,
        }
    }
}

impl Versioned for WatchedObject {
    fn version(&self) -> Option<&str> {
        self.metadata().resource_version.as_deref()
    }
}

/// An endless watch of Services and EndpointSlices.
///
/// A Service or EndpointSlice that fails to decode keeps its last good version, so that its traffic is not
/// interrupted. An object that never decoded is treated as absent.
pub(crate) struct ServiceWatcher {
    events: BoxStream<'static, (ResourceKind, Event<WatchedObject>)>,
    services: ListProgress,
    slices: ListProgress,
}

/// The progress of listing one resource kind.
#[derive(Debug, Default)]
struct ListProgress {
    /// The keys seen so far in the list in progress.
    names: Option<BTreeSet<String>>,
    synced: bool,
}

impl ServiceWatcher {
    /// Starts the watches. `seed` jitters the retry backoff, so that many clients do not retry at once.
    pub(crate) fn new(client: &Client, selection: ServiceWatchScope, seed: u64) -> Self {
        let mut services = Source::all::<Service>(client.clone(), seed);
        let mut slices = Source::all::<EndpointSlice>(client.clone(), seed ^ 1);
        if matches!(selection, ServiceWatchScope::ForProxies) {
            services = services.labels(PROXY_LABEL_SELECTOR);
            slices = slices.labels(PROXY_LABEL_SELECTOR);
        }

        let services = services.events(|text| {
            let mut service: Box<Service> = decode(text)?;
            trim_metadata(&mut service.metadata);
            Ok(WatchedObject::Service(service))
        });
        let slices = slices.events(|text| {
            let mut slice: Box<EndpointSlice> = decode(text)?;
            trim_metadata(&mut slice.metadata);
            Ok(WatchedObject::Slice(slice))
        });
        let events = select(
            services.map(|event| (ResourceKind::Service, event)),
            slices.map(|event| (ResourceKind::Slice, event)),
        );
        Self { events: events.boxed(), services: ListProgress::default(), slices: ListProgress::default() }
    }

    /// Whether the initial list of both kinds has completed.
    pub(crate) fn has_synced(&self) -> bool {
        self.services.synced && self.slices.synced
    }

    /// Waits for the next event and applies it to `sink`. Returns false when the watch has ended.
    ///
    /// Cancel safe: an event is either applied to the sink or left in the stream.
    pub(crate) async fn next(&mut self, sink: &mut impl ServiceSink) -> bool {
        let Some((kind, event)) = self.events.next().await else { return false };
        let listing = match kind {
            ResourceKind::Service => &mut self.services,
            ResourceKind::Slice => &mut self.slices,
        };
        match event {
            Event::Begun => listing.names = Some(BTreeSet::new()),
            Event::Applied(object) => {
                listing.record(object.metadata());
                match object {
                    WatchedObject::Service(service) => sink.set_service(*service),
                    WatchedObject::Slice(slice) => sink.set_slice(*slice),
                }
            }
            Event::Unreadable(object) => listing.record(&object.metadata),
            Event::Deleted(metadata) => match kind {
                ResourceKind::Service => sink.remove_service(&key(&metadata)),
                ResourceKind::Slice => sink.remove_slice(&key(&metadata)),
            },
            Event::Listed(_) => match kind {
                ResourceKind::Service => sink.retain_services(&listing.finish()),
                ResourceKind::Slice => sink.retain_slices(&listing.finish()),
            },
            Event::Absent => tracing::warn!(?kind, "API server does not serve this kind, waiting for it"),
            _ => {}
        }
        true
    }
}

impl ListProgress {
    fn record(&mut self, metadata: &ObjectMeta) {
        if let Some(names) = &mut self.names {
            names.insert(key(metadata));
        }
    }

    fn finish(&mut self) -> BTreeSet<String> {
        self.synced = true;
        self.names.take().unwrap_or_default()
    }
}

/// Drops the metadata that neither the proxy nor DNS reads, since each keeps its own copy of every object.
fn trim_metadata(metadata: &mut ObjectMeta) {
    metadata.managed_fields = None;
    if let Some(annotations) = &mut metadata.annotations {
        annotations.retain(|key, _| key == SOURCE_RANGES_ANNOTATION || key == TRIGGER_TIME_ANNOTATION);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watched_services_keep_only_the_annotations_in_use() {
        let keys = ["note", TRIGGER_TIME_ANNOTATION, SOURCE_RANGES_ANNOTATION];
        let annotations = Some(keys.map(|key| (key.to_owned(), String::new())).into());
        let mut metadata = ObjectMeta { annotations, ..ObjectMeta::default() };

        trim_metadata(&mut metadata);
        assert_eq!(Vec::from_iter(metadata.annotations.unwrap().into_keys()), keys[1..]);
    }
}
