//! Reconciles the objects that components install, in the background.
//!
//! A start never depends on them: admission may refuse one until a webhook's pod runs, and that pod needs the start. A writer reads
//! before it writes, so that an object that is already right does not pass admission again.

use std::time::Duration;

use kube::Client;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::{Assembly, Failure, explained};

/// How long a start waits for the first attempt, so that a healthy cluster is complete when it says that it is ready.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
const RESYNC: Duration = Duration::from_secs(60);

impl Assembly {
    /// Retries `write` until it succeeds, and repeats it every minute. It gets the administrator's client. Returns after the
    /// first attempt, or after five seconds.
    pub async fn reconcile<F>(&self, what: &'static str, write: impl Fn(Client) -> F + Send + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.spawn_writer(what, Some(RESYNC), write).await;
    }

    /// Retries `write` until it succeeds. For deletions, which must not be repeated against a machine with newer settings.
    pub async fn reconcile_once<F>(&self, what: &'static str, write: impl Fn(Client) -> F + Send + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.spawn_writer(what, None, write).await;
    }

    async fn spawn_writer<F>(
        &self,
        what: &'static str,
        resync: Option<Duration>,
        write: impl Fn(Client) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let (admin, (attempted, first_attempt)) = (self.admin_without_retries(), oneshot::channel());
        self.supervisor
            .spawn_until_shutdown(what, reconcile(what, resync, move || write(admin.clone()), attempted));
        let _ = timeout(FIRST_ATTEMPT_TIMEOUT, first_attempt).await;
    }
}

/// Logs each new error once. Drops `attempted` after the first attempt.
async fn reconcile<F: Future<Output = Result<(), Failure>>>(
    what: &str,
    resync: Option<Duration>,
    write: impl Fn() -> F,
    attempted: oneshot::Sender<()>,
) {
    let (mut attempted, mut backoff, mut logged) = (Some(attempted), FIRST_BACKOFF, None);
    loop {
        let error = write().await.err().map(|error| explained(&*error));
        drop(attempted.take());
        if let Some(error) = error.as_ref().filter(|_| error != logged) {
            tracing::warn!("failed to reconcile {what}, retrying: {error}");
        }
        let Some(pause) = (if error.is_some() { Some(backoff) } else { resync }) else { return };
        backoff = if error.is_some() { MAX_BACKOFF.min(backoff * 2) } else { FIRST_BACKOFF };
        logged = error;
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// How often a writer that is refused three times is called in ten minutes.
    async fn calls(resync: Option<Duration>) -> usize {
        let calls = Cell::new(0);
        let write = || {
            calls.set(calls.get() + 1);
            std::future::ready(if calls.get() > 3 { Ok(()) } else { Err("denied".into()) })
        };
        let _ = timeout(10 * RESYNC, reconcile("objects", resync, write, oneshot::channel().0)).await;
        calls.get()
    }

    #[tokio::test(start_paused = true)]
    async fn refused_write_is_retried_and_then_resynced() {
        assert_eq!(calls(None).await, 4);
        assert_eq!(calls(Some(RESYNC)).await, 4 + 9);
    }
}
