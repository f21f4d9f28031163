//! Numbers the operator's watch events, and delays or drops them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{AsyncBufReadExt, Stream, StreamExt, TryStreamExt};
use http::Response;
use hyper::body::Body as _;
use kube_api::Body;
use kube_api::request::RequestInfo;
use kube_store::Revision;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::sleep;

use super::expiry::expired_status;
use super::pace::Pace;
use super::perturbation::{DOWNTIME, EventId, LAG, Perturbation};
use super::proxy::{ClientRequest, Proxy};
use super::state::{ObjectKey, qualified_resource};
use super::trace::{Entry, Event};
use crate::Failure;

/// The real time within which two watches count as receiving an event at the same time.
const MAX_SKEW: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
struct WatchLine {
    r#type: String,
    object: WatchedObject,
}

#[derive(Deserialize)]
struct WatchedObject {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    namespace: String,
    resource_version: String,
}

#[derive(Default)]
pub(super) struct LatestEvent {
    number: usize,
    version: Revision,
    at: Duration,
}

/// The effect of a perturbation on the watch that receives its event.
#[derive(Clone, Copy)]
enum WatchFault {
    /// The event and all later ones arrive [`LAG`] late.
    Stall,
    /// The watch ends without the event, after [`DOWNTIME`].
    Disconnect,
    /// The watch falls silent, and then fails with 410.
    Expire { after: Duration },
}

impl WatchFault {
    fn describe(self) -> String {
        match self {
            Self::Stall => format!("stalls for {} s", LAG.as_secs()),
            Self::Disconnect => format!("is down for {} s", DOWNTIME.as_secs()),
            Self::Expire { after } => format!("is down for {} s", after.as_secs()),
        }
    }
}

/// One open watch of the operator.
struct Watch {
    proxy: Arc<Proxy>,
    resource: String,
    lines: BoxStream<'static, io::Result<String>>,
}

impl Proxy {
    pub(super) async fn watch(
        self: &Arc<Self>,
        request: ClientRequest,
        info: &RequestInfo,
    ) -> Result<Response<Body>, Failure> {
        let resource = qualified_resource(&info.group, &info.resource);
        self.recorder.trace().watched.insert(resource.clone());
        let response = self.open_watch(request).await?;
        if !response.status().is_success() {
            return Ok(response.map(Body::stream));
        }
        Ok(response.map(|chunks| {
            let lines = chunks.map(Ok::<_, io::Error>).into_async_read().lines().boxed();
            let watch = Watch { proxy: self.clone(), resource, lines };
            Body::stream(stream::unfold(watch, Watch::next_line))
        }))
    }
}

impl Watch {
    /// Returns the next line for the operator, or `None` when the watch ends.
    async fn next_line(mut self) -> Option<(Bytes, Self)> {
        let line = self.lines.next().await?.ok()?;
        let id = self.record(&line);
        let fault = id.and_then(|id| self.fault_at(&id));

        match fault {
            None => {}
            Some(WatchFault::Stall) => {
                sleep(LAG).await;
                self.note("catches up");
            }
            Some(WatchFault::Disconnect) => {
                sleep(DOWNTIME).await;
                self.note("ends, and the operator must reopen it");
                return None;
            }
            Some(WatchFault::Expire { after }) => {
                // The error replaces this event, and is the last line of the watch.
                self.lines = stream::empty().boxed();
                self.expire_before(&line);
                sleep(after).await;
                self.note("expires, and the operator must relist");
                return Some((encode_event("ERROR", &expired_status()), self));
            }
        }
        Some(((line + "\n").into(), self))
    }

    /// Returns the fault that the run's perturbation applies to an event, if it names that event.
    fn fault_at(&self, id: &EventId) -> Option<WatchFault> {
        match &self.proxy.perturbation {
            Perturbation::Lag(event) if event == id => Some(WatchFault::Stall),
            Perturbation::Disconnect(event) if event == id => Some(WatchFault::Disconnect),
            Perturbation::Coalesce { event, seconds } if event == id => {
                Some(WatchFault::Expire { after: Duration::from_secs(*seconds) })
            }
            _ => None,
        }
    }

    fn note(&self, what_happens: &str) {
        self.proxy.recorder.note(format!("the watch of {} {what_happens}", self.resource));
    }

    /// Makes every version before that of a dropped event unavailable.
    fn expire_before(&self, line: &str) {
        let Ok(dropped) = serde_json::from_str::<WatchLine>(line) else { return };
        if let Ok(version) = dropped.object.metadata.resource_version.parse() {
            self.proxy.state.lock().oldest_versions.insert(self.resource.clone(), version);
        }
    }

    /// Records an event and returns its ID. Returns `None` for bookmarks and errors, and for events that are
    /// repeated later. Watches of one resource that receive an event at the same time share its ID.
    fn record(&self, line: &str) -> Option<EventId> {
        let WatchLine { r#type: event_type, object } = serde_json::from_str(line).ok()?;
        if event_type == "BOOKMARK" {
            return None;
        }

        let metadata = object.metadata;
        let now = self.proxy.recorder.elapsed();
        let version = metadata.resource_version.parse::<Revision>().ok()?;

        let mut state = self.proxy.state.lock();
        let latest = state.events.entry(self.resource.clone()).or_default();
        if version > latest.version {
            *latest = LatestEvent { number: latest.number + 1, version, at: now };
            let object = ObjectKey::new(&self.resource, &metadata.namespace, &metadata.name);
            self.record_new(Event { id: self.event_id(latest.number), object, event_type });
        }

        let skew = if self.proxy.pace == Pace::Real { MAX_SKEW } else { Duration::ZERO };
        let is_repeated = version < latest.version || now > latest.at + skew;
        if is_repeated {
            return None;
        }
        Some(self.event_id(latest.number))
    }

    fn event_id(&self, number: usize) -> EventId {
        EventId { resource: self.resource.clone(), number }
    }

    fn record_new(&self, event: Event) {
        if let Some(fault) = self.fault_at(&event.id) {
            let Event { object, event_type, .. } = &event;
            let effect = fault.describe();
            let text = format!("the watch of {} {effect}, from {event_type} {object} on", self.resource);
            self.proxy.recorder.record(Entry::Perturbed(text));
        }
        self.proxy.recorder.record(Entry::Event(event));
    }
}

pub(super) fn encode_event(event_type: &str, object: &Value) -> Bytes {
    format!("{{\"type\":\"{event_type}\",\"object\":{object}}}\n").into()
}

/// Returns the data of a response body. The bodies of the in-process API server cannot fail.
pub(super) fn chunks(mut body: kube::client::Body) -> impl Stream<Item = Bytes> + Send {
    stream::poll_fn(move |context| {
        let frame = ready!(Pin::new(&mut body).poll_frame(context));
        Poll::Ready(frame.and_then(|frame| frame.ok()?.into_data().ok()))
    })
}
