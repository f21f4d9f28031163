//! An HTTP server that takes lists of events.

mod client;
mod place;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use super::outlet::{Channel, Outlet};
use super::{AuditError, AuditSink, Delivery};
use client::Client;
use place::Place;

/// How often a batch is tried, and by how much longer each pause is than the one before: as upstream.
const ATTEMPTS: u32 = 5;
const FACTOR: f64 = 1.5;
/// The longest one attempt may take.
const PATIENCE: Duration = Duration::from_secs(30);
/// Batches on their way at once.
const AT_ONCE: usize = 8;

/// Settings of a webhook.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WebhookConfig {
    /// A kubeconfig that says where the server is, whom to trust and what to show it.
    pub kubeconfig: PathBuf,
    /// The pause after the first attempt that failed; the following are longer. Default: 10 s.
    pub initial_backoff: Duration,
    /// Whether requests wait for it. Default: [`Delivery::to_webhook`].
    pub delivery: Delivery,
}

impl WebhookConfig {
    /// The server of a kubeconfig with the defaults.
    pub fn new(kubeconfig: impl Into<PathBuf>) -> Self {
        let (initial_backoff, delivery) = (Duration::from_secs(10), Delivery::to_webhook());
        Self { kubeconfig: kubeconfig.into(), initial_backoff, delivery }
    }
}

/// Sends events as `EventList`s of `audit.k8s.io/v1`. Must be called within a tokio runtime.
///
/// # Errors
/// If the kubeconfig cannot be read or the settings make no sense.
pub fn webhook(config: &WebhookConfig) -> Result<Arc<dyn AuditSink>, AuditError> {
    config.delivery.validate().map_err(AuditError)?;
    let client = Client::new(Place::read(&config.kubeconfig).map_err(AuditError)?);
    let outlet = Webhook { client, initial_backoff: config.initial_backoff };
    Ok(Arc::new(Channel::new(Arc::new(outlet), &config.delivery)))
}

#[derive(Debug)]
struct Webhook {
    client: Client,
    initial_backoff: Duration,
}

#[async_trait]
impl Outlet for Webhook {
    fn name(&self) -> &'static str {
        "webhook"
    }

    fn at_once(&self) -> usize {
        AT_ONCE
    }

    async fn deliver(&self, events: &[Bytes]) -> Result<(), String> {
        let (list, mut pause) = (list(events), self.initial_backoff);
        let mut attempt = 1;
        loop {
            let sent = tokio::time::timeout(PATIENCE, self.client.post(list.clone())).await;
            let Err(why) = sent.unwrap_or_else(|_| Err("context deadline exceeded".to_owned())) else {
                return Ok(());
            };
            if attempt == ATTEMPTS {
                return Err(why);
            }
            tokio::time::sleep(pause).await;
            (attempt, pause) = (attempt + 1, pause.mul_f64(FACTOR));
        }
    }
}

fn list(events: &[Bytes]) -> Bytes {
    const HEAD: &[u8] = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#;
    let mut out =
        Vec::with_capacity(HEAD.len() + events.iter().map(|event| event.len() + 1).sum::<usize>() + 2);
    out.extend_from_slice(HEAD);
    for (at, event) in events.iter().enumerate() {
        out.extend_from_slice(if at == 0 { b"" } else { b"," });
        out.extend_from_slice(event);
    }
    out.extend_from_slice(b"]}");
    out.into()
}
