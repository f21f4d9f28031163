//! Writes Kubernetes Events to the API server.

use super::EventRecord;
use super::correlator::{CorrelatedEvent, EventCorrelator};
use super::form::EventApi;
use crate::{Clock, seed_for};
use kube::Client;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::Request;
use parking_lot::Mutex;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The maximum number of attempts to send an event while the API server is unreachable or overloaded.
const MAX_ATTEMPTS: u32 = 12;
/// The delay between attempts. The first delay is a random fraction of it.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The delay between attempts after a 429 response.
const THROTTLED_DELAY: Duration = Duration::from_secs(1);

/// Writes Kubernetes events and deduplicates repeats. Can be used concurrently.
#[doc(alias = "EventCorrelator")]
pub struct EventLog {
    client: Client,
    clock: Clock,
    api: EventApi,
    correlator: Mutex<EventCorrelator>,
}

impl fmt::Debug for EventLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventLog").field("api", &self.api).finish_non_exhaustive()
    }
}

impl EventLog {
    /// Writes core `v1` events, rate-limited per object.
    pub fn counted(client: Client, clock: Clock) -> Self {
        Self { client, clock, api: EventApi::CoreEvent, correlator: Mutex::default() }
    }

    /// Writes `events.k8s.io/v1` events and series, without a rate limit.
    pub fn in_series(client: Client, clock: Clock) -> Self {
        Self { api: EventApi::Series, ..Self::counted(client, clock) }
    }

    /// Creates an event, increments the count of an identical one, or drops it if rate-limited.
    ///
    /// Makes up to 12 attempts while the API server is unreachable or responds with 429, and counts the event once.
    /// `shutdown` ends the retries, and failures are only logged.
    pub async fn write(&self, event: &EventRecord, shutdown: &CancellationToken) {
        if let Some(entry) = self.correlate(event) {
            self.send_with_retries(event, &entry, shutdown).await;
        }
    }

    /// Correlates an event with earlier events. Returns `None` if it is rate-limited.
    pub(super) fn correlate(&self, event: &EventRecord) -> Option<CorrelatedEvent> {
        let mut correlator = self.correlator.lock();
        let now = self.clock.at(event.at.unwrap_or_else(Instant::now));
        match self.api {
            EventApi::CoreEvent => correlator.count(event, now),
            EventApi::Series => Some(correlator.count_in_series(event, now)),
        }
    }

    pub(super) async fn send_with_retries(
        &self,
        event: &EventRecord,
        entry: &CorrelatedEvent,
        shutdown: &CancellationToken,
    ) {
        let mut delay = RETRY_DELAY.mul_f64(fastrand::Rng::with_seed(seed_for(&entry.name)).f64());
        for _ in 0..MAX_ATTEMPTS {
            let Err(error) = self.send(event, entry).await else { return };
            tracing::debug!(%error, reason = %event.reason, "failed to write event");

            let pause = match error {
                kube::Error::Api(status) if status.code == 429 => THROTTLED_DELAY,
                // A retry would be rejected too.
                kube::Error::Api(_) | kube::Error::BuildRequest(_) => return,
                _ => delay,
            };
            if shutdown.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return;
            }
            delay = RETRY_DELAY;
        }
        tracing::debug!(reason = %event.reason, "dropping event after {MAX_ATTEMPTS} failed attempts");
    }

    async fn send(&self, event: &EventRecord, entry: &CorrelatedEvent) -> kube::Result<()> {
        let path = Request::new(self.api.path(event.namespace()));
        if entry.count > 1 {
            let change = Patch::Merge(self.api.repeat_patch(event, entry));
            match self.execute(path.patch(&entry.name, &PatchParams::default(), &change)).await {
                // The event has expired or was never written, so create it.
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                outcome => return outcome,
            }
        }
        let object = self.api.create_body(event, entry).map_err(kube::Error::SerdeError)?;
        self.execute(path.create(&PostParams::default(), object)).await
    }

    async fn execute(
        &self,
        request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
    ) -> kube::Result<()> {
        self.client.request_text(request.map_err(kube::Error::BuildRequest)?).await.map(drop)
    }
}
