//! Writes events.

use super::Happening;
use super::form::Form;
use super::memory::{Entry, Memory};
use crate::Clock;
use kube::Client;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::Request;
use parking_lot::Mutex;
use std::fmt;
use tokio::time::Instant;

/// Writes Kubernetes events and deduplicates repeats. Can be used concurrently.
#[doc(alias = "EventCorrelator")]
pub struct EventLog {
    client: Client,
    clock: Clock,
    form: Form,
    memory: Mutex<Memory>,
}

impl fmt::Debug for EventLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventLog").field("form", &self.form).finish_non_exhaustive()
    }
}

impl EventLog {
    /// Writes core `v1` events, rate-limited per object.
    pub fn counted(client: Client, clock: Clock) -> Self {
        Self { client, clock, form: Form::Counted, memory: Mutex::default() }
    }

    /// Writes `events.k8s.io/v1` events and series, without a rate limit.
    pub fn in_series(client: Client, clock: Clock) -> Self {
        Self { form: Form::Series, ..Self::counted(client, clock) }
    }

    /// Creates an event, increments the count of an identical one, or drops it if rate-limited.
    ///
    /// # Errors
    /// If the API server is unreachable or rejects it. The event is still counted, and the next identical one is
    /// created anew if necessary.
    pub async fn write(&self, happening: &Happening) -> kube::Result<()> {
        match self.note(happening) {
            Some(entry) => self.send(happening, &entry).await,
            None => Ok(()),
        }
    }

    /// Decides how an event is written; nothing for one that is not.
    pub(super) fn note(&self, happening: &Happening) -> Option<Entry> {
        let (mut memory, now) =
            (self.memory.lock(), self.clock.at(happening.at.unwrap_or_else(Instant::now)));
        match self.form {
            Form::Counted => memory.count(happening, now),
            Form::Series => Some(memory.count_in_series(happening, now)),
        }
    }

    pub(super) async fn send(&self, happening: &Happening, entry: &Entry) -> kube::Result<()> {
        let path = Request::new(self.form.path(happening.namespace()));
        if entry.count > 1 {
            let change = Patch::Merge(self.form.change(happening, entry));
            match self.tell(path.patch(&entry.name, &PatchParams::default(), &change)).await {
                // It has expired, or was never written.
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                outcome => return outcome,
            }
        }
        let object = self.form.object(happening, entry).map_err(kube::Error::SerdeError)?;
        self.tell(path.create(&PostParams::default(), object)).await
    }

    async fn tell(
        &self,
        request: Result<http::Request<Vec<u8>>, kube::core::request::Error>,
    ) -> kube::Result<()> {
        self.client.request_text(request.map_err(kube::Error::BuildRequest)?).await.map(drop)
    }
}
