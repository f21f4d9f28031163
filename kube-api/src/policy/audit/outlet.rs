//! From events to lines, and on by whichever way.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::losses::Losses;
use super::queue::Queue;
use super::{AuditError, AuditSink, Delivery, DeliveryMode, Event, Level, Truncation};

/// Where lines go.
#[async_trait]
pub(super) trait Outlet: Send + Sync + Debug + 'static {
    /// What metrics and logs call it.
    fn name(&self) -> &'static str;

    /// An event as it is handed over.
    fn encode(&self, event: &Event) -> Bytes {
        event.to_json()
    }

    /// How many batches may be on their way at once.
    fn at_once(&self) -> usize {
        1
    }

    /// Hands over some events; an error says why they are lost.
    async fn deliver(&self, events: &[Bytes]) -> Result<(), String>;
}

/// A sink that hands events on to an outlet.
#[derive(Debug)]
pub(super) struct Channel {
    outlet: Arc<dyn Outlet>,
    mode: DeliveryMode,
    truncation: Option<Truncation>,
    losses: Arc<Losses>,
    /// In batch mode.
    queue: Option<Queue>,
}

impl Channel {
    /// Must be called within a tokio runtime in batch mode.
    pub(super) fn new(outlet: Arc<dyn Outlet>, delivery: &Delivery) -> Self {
        let losses = Arc::<Losses>::default();
        let batches = delivery.mode == DeliveryMode::Batch;
        let queue = batches.then(|| Queue::start(Arc::clone(&outlet), delivery, Arc::clone(&losses)));
        Self { outlet, mode: delivery.mode, truncation: delivery.truncation, losses, queue }
    }

    /// The line of an event, without what makes it too large.
    fn fitting(&self, event: &Event) -> Option<Bytes> {
        let line = self.outlet.encode(event);
        let Some(limit) = self.truncation.map(|limits| limits.event_bytes) else { return Some(line) };
        if line.len() <= limit {
            return Some(line);
        }
        if event.level >= Level::Request {
            let annotations = [("audit.k8s.io/truncated".to_owned(), "true".to_owned())];
            let annotations = event.annotations.clone().into_iter().chain(annotations).collect();
            let (request_object, response_object) = (None, None);
            let less = Event { request_object, response_object, annotations, ..event.clone() };
            let line = self.outlet.encode(&less);
            if line.len() <= limit {
                return Some(line);
            }
        }
        self.losses.add("truncate", 1, &"event is too large even after truncating");
        None
    }
}

#[async_trait]
impl AuditSink for Channel {
    async fn record(&self, event: &Event) -> Result<(), AuditError> {
        let Some(line) = self.fitting(event) else { return Ok(()) };
        if let Some(queue) = &self.queue {
            if let Err(why) = queue.push(line) {
                self.losses.add("buffered", 1, &why);
            }
            return Ok(());
        }
        let Err(why) = self.outlet.deliver(&[line]).await else { return Ok(()) };
        self.losses.add(self.outlet.name(), 1, &why);
        if self.mode == DeliveryMode::BlockingStrict { Err(AuditError(why)) } else { Ok(()) }
    }

    async fn flush(&self) {
        if let Some(queue) = &self.queue {
            queue.flush().await;
        }
    }

    fn lost(&self) -> Vec<(&'static str, u64)> {
        self.losses.all()
    }

    fn waiting(&self) -> Vec<(&'static str, u64)> {
        self.queue.iter().map(|queue| (self.outlet.name(), queue.bytes() as u64)).collect()
    }
}
