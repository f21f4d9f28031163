//! Services and EndpointSlices of the cluster, as they change.

use std::collections::BTreeSet;

use futures::stream::{BoxStream, StreamExt, select};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube_ctrl_informer::{Event, Source, Versioned, decode};

use crate::compile::key;

/// Objects that other proxies handle, and slices of headless services.
const NOT_FOR_PROXIES: &str = "!service.kubernetes.io/headless,!service.kubernetes.io/service-proxy-name";

/// Takes in objects, which are named `namespace/name`.
pub(crate) trait Sink {
    fn set_service(&mut self, service: Service);
    fn remove_service(&mut self, name: &str);
    fn retain_services(&mut self, names: &BTreeSet<String>);
    fn set_slice(&mut self, slice: EndpointSlice);
    fn remove_slice(&mut self, name: &str);
    fn retain_slices(&mut self, names: &BTreeSet<String>);
}

/// Which objects are wanted.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Selection {
    /// All.
    Everything,
    /// Those that a service proxy handles.
    ForProxies,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Service,
    Slice,
}

enum Object {
    Service(Box<Service>),
    Slice(Box<EndpointSlice>),
}

impl Object {
    fn metadata(&self) -> &ObjectMeta {
        match self {
            Self::Service(service) => &service.metadata,
            Self::Slice(slice) => &slice.metadata,
        }
    }
}

impl Versioned for Object {
    fn version(&self) -> Option<&str> {
        self.metadata().resource_version.as_deref()
    }
}

/// The changes of the cluster, without end.
///
/// A service or slice that cannot be read stays as it was last, so that its traffic goes on; one that never could be read is not there.
pub(crate) struct Feed {
    events: BoxStream<'static, (Kind, Event<Object>)>,
    services: Listing,
    slices: Listing,
}

/// How far the list of a kind is.
#[derive(Debug, Default)]
struct Listing {
    /// What the one under way has named so far.
    names: Option<BTreeSet<String>>,
    complete: bool,
}

impl Feed {
    /// The seed spreads the retries of many clients.
    pub(crate) fn new(client: &Client, selection: Selection, seed: u64) -> Self {
        let select_from = |source: Source| match selection {
            Selection::Everything => source,
            Selection::ForProxies => source.labels(NOT_FOR_PROXIES),
        };
        let services = select_from(Source::all::<Service>(client.clone(), seed)).events(|text| {
            let mut service: Box<Service> = decode(text)?;
            service.metadata.managed_fields = None;
            Ok(Object::Service(service))
        });
        let slices = select_from(Source::all::<EndpointSlice>(client.clone(), seed ^ 1)).events(|text| {
            let mut slice: Box<EndpointSlice> = decode(text)?;
            slice.metadata.managed_fields = None;
            Ok(Object::Slice(slice))
        });
        let events =
            select(services.map(|event| (Kind::Service, event)), slices.map(|event| (Kind::Slice, event)));
        Self { events: events.boxed(), services: Listing::default(), slices: Listing::default() }
    }

    /// Whether everything has been listed once.
    pub(crate) fn is_complete(&self) -> bool {
        self.services.complete && self.slices.complete
    }

    /// Waits for the next change and puts it into the sink; false when there will be no more.
    ///
    /// Cancel safe: a change is either in the sink or still to come.
    pub(crate) async fn next(&mut self, sink: &mut impl Sink) -> bool {
        let Some((kind, event)) = self.events.next().await else { return false };
        let listing = match kind {
            Kind::Service => &mut self.services,
            Kind::Slice => &mut self.slices,
        };
        match event {
            Event::Begun => listing.names = Some(BTreeSet::new()),
            Event::Applied(object) => {
                listing.note(object.metadata());
                match object {
                    Object::Service(service) => sink.set_service(*service),
                    Object::Slice(slice) => sink.set_slice(*slice),
                }
            }
            Event::Unreadable(object) => listing.note(&object.metadata),
            Event::Deleted(metadata) => match kind {
                Kind::Service => sink.remove_service(&key(&metadata)),
                Kind::Slice => sink.remove_slice(&key(&metadata)),
            },
            Event::Listed(_) => match kind {
                Kind::Service => sink.retain_services(&listing.finish()),
                Kind::Slice => sink.retain_slices(&listing.finish()),
            },
            Event::Absent => tracing::warn!(?kind, "API server does not serve this kind, waiting for it"),
            _ => {}
        }
        true
    }
}

impl Listing {
    fn note(&mut self, metadata: &ObjectMeta) {
        if let Some(names) = &mut self.names {
            names.insert(key(metadata));
        }
    }

    fn finish(&mut self) -> BTreeSet<String> {
        self.complete = true;
        self.names.take().unwrap_or_default()
    }
}
