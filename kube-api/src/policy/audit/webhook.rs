//! The audit webhook backend, which POSTs lists of events to an HTTP server.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;

use super::backend::{AuditBackend, BackendSink, DeliveryError};
use super::{AuditDeliveryConfig, AuditError, AuditSink};
use crate::net::outbound::{KubeconfigMode, OutboundClient, OutboundTarget};

/// The maximum retries of a batch after its first attempt, and the backoff factor. Both match upstream's.
const MAX_RETRIES: usize = 4;
const BACKOFF_FACTOR: f32 = 1.5;
/// The timeout for one delivery attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of batches in flight.
const MAX_IN_FLIGHT: usize = 8;

/// The settings of the audit webhook backend.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WebhookConfig {
    /// The path of a kubeconfig with the webhook's URL, CA and client credentials.
    pub kubeconfig: PathBuf,
    /// The backoff after the first failed attempt, which grows with each retry. Default: 10 s.
    pub initial_backoff: Duration,
    /// The delivery mode and batching. Default: [`AuditDeliveryConfig::to_webhook`].
    pub delivery: AuditDeliveryConfig,
}

impl WebhookConfig {
    /// Creates the default settings for the webhook described by a kubeconfig.
    pub fn new(kubeconfig: impl Into<PathBuf>) -> Self {
        let initial_backoff = Duration::from_secs(10);
        let delivery = AuditDeliveryConfig::to_webhook();
        Self { kubeconfig: kubeconfig.into(), initial_backoff, delivery }
    }
}

/// Creates a sink that sends events as `audit.k8s.io/v1` `EventList`s. Must be called within a tokio runtime.
///
/// # Errors
/// Fails if the kubeconfig cannot be read, or the settings are invalid.
pub fn webhook(config: &WebhookConfig) -> Result<Arc<dyn AuditSink>, AuditError> {
    config.delivery.validate().map_err(AuditError)?;
    let target = OutboundTarget::from_kubeconfig(&config.kubeconfig, KubeconfigMode::Lenient);
    let client = OutboundClient::new(target.map_err(|error| AuditError(error.to_string()))?);
    let backend = WebhookBackend { client, initial_backoff: config.initial_backoff };
    Ok(Arc::new(BackendSink::new(Arc::new(backend), &config.delivery)))
}

#[derive(Debug)]
struct WebhookBackend {
    client: OutboundClient,
    initial_backoff: Duration,
}

#[async_trait]
impl AuditBackend for WebhookBackend {
    fn name(&self) -> &'static str {
        "webhook"
    }

    fn max_in_flight(&self) -> usize {
        MAX_IN_FLIGHT
    }

    async fn deliver(&self, events: &[Bytes]) -> Result<(), DeliveryError> {
        let list = encode_event_list(events);
        let backoff = ExponentialBuilder::new()
            .with_min_delay(self.initial_backoff)
            .without_max_delay()
            .with_factor(BACKOFF_FACTOR)
            .with_max_times(MAX_RETRIES);

        (|| self.send(list.clone()))
            .retry(backoff)
            .notify(|error, delay| tracing::debug!(%error, ?delay, "failed to send audit events, retrying"))
            .await
    }
}

impl WebhookBackend {
    /// Makes one attempt to deliver an `EventList`.
    async fn send(&self, list: Bytes) -> Result<(), DeliveryError> {
        match tokio::time::timeout(REQUEST_TIMEOUT, self.client.deliver(list)).await {
            Ok(result) => result.map_err(|error| DeliveryError::Request(Arc::new(error))),
            Err(_) => Err(DeliveryError::Timeout),
        }
    }
}

/// Joins encoded events into an `EventList`, without decoding them.
fn encode_event_list(events: &[Bytes]) -> Bytes {
    const HEAD: &[u8] = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#;
    const TAIL: &[u8] = b"]}";

    let items_len: usize = events.iter().map(|event| event.len() + ",".len()).sum();
    let mut out = Vec::with_capacity(HEAD.len() + items_len + TAIL.len());
    out.extend_from_slice(HEAD);
    for (index, event) in events.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        out.extend_from_slice(event);
    }
    out.extend_from_slice(TAIL);
    out.into()
}
