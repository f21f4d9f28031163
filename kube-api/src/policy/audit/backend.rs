//! The audit backend trait, and the sink that adds truncation and batching on top of a backend.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::dropped::DroppedEventCounters;
use super::queue::AuditBatchQueue;
use super::{AuditDeliveryConfig, AuditError, AuditSink, DeliveryMode, Event, Level, Truncation};
use crate::net::outbound::TransportError;

/// A destination for encoded audit events, such as a log file or a webhook.
#[async_trait]
pub(super) trait AuditBackend: Send + Sync + Debug + 'static {
    /// The backend's name in metrics and logs.
    fn name(&self) -> &'static str;

    /// Encodes an event in the backend's format.
    fn encode(&self, event: &Event) -> Bytes {
        event.to_json()
    }

    /// The maximum number of batches that may be in flight at once.
    fn max_in_flight(&self) -> usize {
        1
    }

    /// Delivers a batch of encoded events. An error means that they are lost.
    async fn deliver(&self, events: &[Bytes]) -> Result<(), DeliveryError>;

    /// Resolves once a background task of the backend has ended.
    async fn failed(&self) {
        std::future::pending().await
    }
}

/// The reason why a backend has lost events.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error("the log is closed")]
    LogClosed,
    /// A write to the log failed. All requests whose events it held share the error.
    #[error("{0}")]
    Write(Arc<std::io::Error>),
    /// A request to the webhook failed.
    #[error("{0}")]
    Request(Arc<TransportError>),
    #[error("context deadline exceeded")]
    Timeout,
}

/// An audit sink that encodes, truncates and optionally batches events for a backend.
#[derive(Debug)]
pub(super) struct BackendSink {
    backend: Arc<dyn AuditBackend>,
    mode: DeliveryMode,
    truncation: Option<Truncation>,
    dropped: Arc<DroppedEventCounters>,
    /// The event buffer, present only in batch mode.
    queue: Option<AuditBatchQueue>,
}

impl BackendSink {
    /// Creates the sink. In batch mode, must be called within a tokio runtime.
    pub(super) fn new(backend: Arc<dyn AuditBackend>, delivery: &AuditDeliveryConfig) -> Self {
        let dropped = Arc::<DroppedEventCounters>::default();
        let queue = if delivery.mode == DeliveryMode::Batch {
            Some(AuditBatchQueue::start(Arc::clone(&backend), delivery, Arc::clone(&dropped)))
        } else {
            None
        };
        Self { backend, mode: delivery.mode, truncation: delivery.truncation, dropped, queue }
    }

    /// Encodes an event, without its bodies if it exceeds the size limit. Returns `None` if it is still too large.
    fn encode_within_limit(&self, event: &Event) -> Option<Bytes> {
        let line = self.backend.encode(event);
        let Some(limit) = self.truncation.map(|limits| limits.event_bytes) else { return Some(line) };
        if line.len() <= limit {
            return Some(line);
        }

        // An event of a lower level has no bodies to remove.
        if event.level >= Level::Request {
            let mut truncated = Event { request_object: None, response_object: None, ..event.clone() };
            truncated.annotations.insert("audit.k8s.io/truncated".to_owned(), "true".to_owned());
            let line = self.backend.encode(&truncated);
            if line.len() <= limit {
                return Some(line);
            }
        }
        self.dropped.add("truncate", 1, &"event is too large even after truncating");
        None
    }
}

#[async_trait]
impl AuditSink for BackendSink {
    async fn record(&self, event: &Event) -> Result<(), AuditError> {
        let Some(line) = self.encode_within_limit(event) else { return Ok(()) };
        if let Some(queue) = &self.queue {
            if let Err(reason) = queue.push(line) {
                self.dropped.add("buffered", 1, &reason);
            }
            return Ok(());
        }

        if let Err(error) = self.backend.deliver(&[line]).await {
            self.dropped.add(self.backend.name(), 1, &error);
            if self.mode == DeliveryMode::BlockingStrict {
                return Err(AuditError(error.to_string()));
            }
        }
        Ok(())
    }

    async fn flush(&self) {
        if let Some(queue) = &self.queue {
            queue.flush().await;
        }
    }

    async fn failed(&self) {
        let Some(queue) = &self.queue else { return self.backend.failed().await };
        tokio::select! {
            biased;
            () = queue.failed() => {}
            () = self.backend.failed() => {}
        }
    }

    fn lost(&self) -> Vec<(&'static str, u64)> {
        self.dropped.totals()
    }

    fn waiting(&self) -> Vec<(&'static str, u64)> {
        match &self.queue {
            Some(queue) => vec![(self.backend.name(), queue.bytes() as u64)],
            None => Vec::new(),
        }
    }
}
