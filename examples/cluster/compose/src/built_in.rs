//! Reconciles the built-in API objects that components install, in the background.
//!
//! Startup never depends on these objects: admission may reject them until a webhook's pod runs, and that pod
//! needs startup to finish. Each reconciler reads before it writes, so an up-to-date object does not go
//! through admission again.

use std::time::Duration;

use kube::Client;
use kube_ctrl_informer::outage::is_unavailable;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::{ComponentAssembler, Failure, explained};

/// The time that startup waits for the first attempt, so that a healthy cluster has all its objects when it
/// reports ready.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
const RESYNC_PERIOD: Duration = Duration::from_secs(60);

impl ComponentAssembler {
    /// Calls `write` with the admin client, retries until it succeeds, and repeats it every minute. Returns
    /// after the first attempt, or after five seconds.
    pub async fn reconcile<F>(&self, description: &'static str, write: impl Fn(Client) -> F + Send + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.spawn_reconciler(description, Some(RESYNC_PERIOD), write).await;
    }

    /// Retries `write` until it succeeds, and never repeats it after that. Use this for deletions of built-in
    /// objects, which another machine with newer settings may create again.
    pub async fn reconcile_once<F>(
        &self,
        description: &'static str,
        write: impl Fn(Client) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.spawn_reconciler(description, None, write).await;
    }

    async fn spawn_reconciler<F>(
        &self,
        description: &'static str,
        resync: Option<Duration>,
        write: impl Fn(Client) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let admin = self.admin_without_retries();
        let (attempted, first_attempt) = oneshot::channel();
        self.supervisor.spawn_until_shutdown(
            description,
            reconcile(description, resync, move || write(admin.clone()), attempted),
        );

        // The reconciler reports its own errors, and goes on after a timeout.
        let _ = timeout(FIRST_ATTEMPT_TIMEOUT, first_attempt).await;
    }
}

/// Runs the retry and resync loop, logging each new error once. Drops `attempted` after the first attempt.
async fn reconcile<F: Future<Output = Result<(), Failure>>>(
    description: &str,
    resync: Option<Duration>,
    write: impl Fn() -> F,
    attempted: oneshot::Sender<()>,
) {
    let mut attempted = Some(attempted);
    let mut backoff = INITIAL_BACKOFF;
    let mut last_error = None;
    loop {
        let outcome = write().await;
        drop(attempted.take());

        let delay = match outcome {
            Ok(()) => {
                backoff = INITIAL_BACKOFF;
                last_error = None;
                let Some(period) = resync else { return };
                period
            }
            Err(error) => {
                // An outage of the API server is not this object's fault, and would be logged by every reconciler.
                let message = explained(&*error);
                if !is_unavailable(&*error) && last_error.as_ref() != Some(&message) {
                    tracing::warn!("failed to reconcile {description}, retrying: {message}");
                }
                last_error = Some(message);

                let delay = backoff;
                backoff = MAX_BACKOFF.min(backoff * 2);
                delay
            }
        };
        sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns how often the reconciler calls, within ten minutes, a write function that fails three times.
    async fn count_write_calls(resync: Option<Duration>) -> usize {
        let calls = Cell::new(0);
        let write = || {
            calls.set(calls.get() + 1);
            std::future::ready(if calls.get() > 3 { Ok(()) } else { Err("denied".into()) })
        };
        let _ = timeout(10 * RESYNC_PERIOD, reconcile("objects", resync, write, oneshot::channel().0)).await;
        calls.get()
    }

    #[tokio::test(start_paused = true)]
    async fn failed_built_in_object_write_is_retried_then_resynced() {
        assert_eq!(count_write_calls(None).await, 4);
        assert_eq!(count_write_calls(Some(RESYNC_PERIOD)).await, 4 + 9);
    }
}
