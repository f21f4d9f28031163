//! The worker loop that reconciles keys from a controller's work queue.

use super::erased::DynController;
use super::failure_log::FailureLog;
use super::{ActionCounts, Executor, Key, Queue, ReconcileSummary, Target};
use crate::Clock;
use crate::error::{Error, Result};
use crate::metrics::Metrics;
use crate::metrics::{GaugeSource, MetricSample};
use futures::FutureExt;
use kube_ctrl_informer::{outage, panics};
use kube_shared_base::error_chain;
use parking_lot::Mutex;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The minimum delay before a key is reconciled again, as a multiple of the time that its reconciliation
/// occupied a thread. This limits the CPU share of a key with thousands of changing objects. Time spent
/// waiting for API requests counts towards the delay.
const COOLDOWN_FACTOR: u32 = 20;
/// The upper bound of the cooldown between two reconciliations of one key.
const MAX_COOLDOWN: Duration = Duration::from_millis(500);
/// A key whose reconciliation occupied a thread for less than this may be reconciled again without a cooldown.
const COOLDOWN_THRESHOLD: Duration = Duration::from_micros(200);
/// The timeout for one reconciliation, including its actions. After it, the key is requeued with backoff.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of consecutive failures, about ten seconds of retries, from which they are reported.
const PERSISTENT_FAILURES: u32 = 12;
/// The shortest delay that a failed plan can ask for, so that it cannot turn the backoff into a busy loop.
const MIN_REQUEUE_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// The longest backoff while the API server is unavailable or its store is full. That is no fault of the key, which
/// should not have to wait for minutes once it is over.
const MAX_OUTAGE_BACKOFF: Duration = Duration::from_secs(15);
/// The least time between two warnings about namespaces in which many keys fail.
const MASS_FAILURE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A controller with its work queue and executor.
///
/// Several tasks may run the same worker: only one task processes a given key at a time. A reconcile that
/// panics counts as failed, and is retried with backoff.
pub(crate) struct Worker {
    pub(crate) controller: Arc<dyn DynController>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) executor: Executor,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
    /// Receives the controller's name and the message when a reconcile panics.
    pub(crate) panics: watch::Sender<String>,
    pub(crate) failure_log: Option<FailureLog>,
    /// The time of the last warning that a key keeps failing.
    pub(crate) last_warning: Mutex<Option<Instant>>,
}

impl GaugeSource for Worker {
    fn measure(&self) -> Vec<MetricSample> {
        self.controller.measure()
    }
}

impl Worker {
    /// Reconciles keys until the queue closes or until `shutdown`, which interrupts the current key.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        while let Some(key) = self.queue.next().await {
            let started = Instant::now();
            let mut cost = ReconcileCost::default();
            let executor = self.executor.for_reconcile();
            let result = tokio::select! {
                () = shutdown.cancelled() => return,
                result = tokio::time::timeout(
                    RECONCILE_TIMEOUT,
                    AssertUnwindSafe(self.reconcile(&key, &executor, &mut cost)).catch_unwind(),
                ) => result,
            };
            match result {
                Ok(Ok(outcome)) => self.handle_result(&key, &executor, outcome),
                Ok(Err(panic)) => self.handle_panic(&key, &executor, panics::message(&*panic)),
                Err(_) => self.retry_and_report(&key, &executor, &"the reconcile timed out"),
            }
            self.queue.done_with_cooldown(&key, cost.cooldown().saturating_sub(started.elapsed()));
            // A key that needs no action never waits, and after a start nearly all keys are like that.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Reconciles a key once, and records its cost. Returns the delay after which to requeue the key, if any.
    async fn reconcile(
        &self,
        key: &Key,
        executor: &Executor,
        cost: &mut ReconcileCost,
    ) -> Result<Option<Duration>> {
        let ReconcileCost { busy, requested_cooldown } = cost;
        let started = Instant::now();
        let step = self.clock.step();
        let Some(view) = timed(self.controller.observe(key), busy).await? else { return Ok(None) };
        let plan = timed(async { view.plan(self.clock.now()) }, busy).await;
        if self.clock.has_stepped_since(step) {
            // The wall clock jumped during the reconcile, so the observed timestamps cannot be compared with
            // the current time. Requeue the key.
            return Ok(Some(Duration::ZERO));
        }
        if !plan.actions.is_empty() {
            *requested_cooldown = view.cooldown();
        }

        let steps = ActionCounts::from_actions(&plan.actions);
        let outcome = executor.run(plan.actions).await;
        let report = timed(async { view.report(&outcome, self.clock.now()) }, busy).await;
        let summary = ReconcileSummary {
            steps,
            outcome: &outcome,
            report: &report,
            took: started.elapsed(),
            now: self.clock.now(),
        };
        let samples = view.count(&summary);

        // A report that fails is retried with the whole reconcile, which would then count the same things again.
        let reported = executor.run(report.actions).await;
        if reported.is_ok() {
            for sample in samples {
                self.metrics.record(sample);
            }
        }

        let requeue = [plan.requeue, report.requeue].into_iter().flatten().min();
        let result = outcome.and(reported);
        if let (Err(error), Some(delay)) = (&result, requeue)
            && !matches!(error, Error::Terminating(_))
            && self.controller.requeues_after_failure()
        {
            // A deadline must not wait for the backoff, which grows to many minutes.
            self.queue.add_after(key.clone(), delay.max(MIN_REQUEUE_AFTER_FAILURE));
        }
        result.map(|()| requeue)
    }

    fn handle_result(&self, key: &Key, executor: &Executor, outcome: Result<Option<Duration>>) {
        match outcome {
            Ok(requeue) => {
                self.forget_failures(key);
                if let Some(delay) = requeue {
                    self.queue.add_after(key.clone(), delay);
                }
            }
            // Nothing can be created in a terminating namespace, so a retry would fail too.
            Err(Error::Terminating(_)) => self.forget_failures(key),
            // Waiting for another component has a backoff, but does not count towards `PERSISTENT_FAILURES`.
            Err(error @ Error::Pending(_)) => {
                self.record_failure(key, &error);
                self.queue.add_rate_limited(key.clone());
            }
            // This precedes the test for an outage, since the sources may include a client of another cluster.
            Err(Error::Custom(error)) => self.handle_custom_error(key, executor, &error_chain(&*error)),
            // The watches report an outage of the API server once for all keys.
            Err(error) if outage::is_unavailable(&error) => {
                self.record_failure(key, &error);
                self.queue.add_failed(key.clone(), MAX_OUTAGE_BACKOFF);
            }
            Err(error) => self.retry_and_report(key, executor, &error),
        }
    }

    fn forget_failures(&self, key: &Key) {
        self.queue.forget(key);
        if let Some(log) = &self.failure_log {
            log.forget(self.controller.name(), key);
        }
    }

    /// Warns of a key's first failure too, because no other component reports the controller's own errors.
    fn handle_custom_error(&self, key: &Key, executor: &Executor, error: &str) {
        let failures = self.queue.count_failure(key);
        if failures == 1 && self.may_warn(key) {
            tracing::warn!(controller = self.controller.name(), %key, error, "reconcile failed, and will be retried");
        }
        self.retry_counted_failure(key, executor, &error, failures);
    }

    fn handle_panic(&self, key: &Key, executor: &Executor, message: &str) {
        let labels = [("controller", self.controller.name())];
        self.metrics.record(MetricSample::one("controller_runtime_reconcile_panics", labels));
        self.panics.send_replace(format!("{} panicked: {message}", self.controller.name()));
        self.retry_and_report(key, executor, &Error::Panicked(message.to_owned()));
    }

    fn record_failure(&self, key: &Key, error: &dyn fmt::Display) {
        tracing::debug!(controller = self.controller.name(), %key, %error, "reconcile failed, requeueing");
        if let Some(log) = &self.failure_log {
            log.record(self.controller.name(), key, error.to_string());
        }
    }

    /// Whether to log that a key keeps failing. Thousands of keys that fail together would flood the log.
    fn may_warn(&self, key: &Key) -> bool {
        let mut last_warning = self.last_warning.lock();
        let has_just_warned = last_warning.is_some_and(|at| at.elapsed() < MASS_FAILURE_WARNING_INTERVAL);
        if has_just_warned && self.queue.has_many_failing_keys(&key.namespace) {
            return false;
        }
        *last_warning = Some(Instant::now());
        true
    }

    fn retry_and_report(&self, key: &Key, executor: &Executor, error: &dyn fmt::Display) {
        self.retry_counted_failure(key, executor, error, self.queue.count_failure(key));
    }

    /// Requeues a key that has failed `failures` times in a row, and reports it once the failure is persistent.
    fn retry_counted_failure(&self, key: &Key, executor: &Executor, error: &dyn fmt::Display, failures: u32) {
        self.record_failure(key, error);
        self.queue.add_failed(key.clone(), Duration::MAX);

        if failures < PERSISTENT_FAILURES {
            return;
        }

        // The warning is repeated only when the count reaches a power of two, so it becomes ever rarer.
        let is_warning_due = failures == PERSISTENT_FAILURES || failures.is_power_of_two();
        if is_warning_due && self.may_warn(key) {
            tracing::warn!(controller = self.controller.name(), %key, failures, %error, "reconcile keeps failing");
        }
        if let Some(resource) = self.queue.primary.get() {
            executor.record_failure(Target::new(resource.clone(), key.clone(), ""), error.to_string());
        }
    }
}

#[derive(Default)]
struct ReconcileCost {
    /// The time for which observing and planning occupied the thread.
    busy: Duration,
    /// See [`Reconcile::cooldown`](super::Reconcile::cooldown).
    requested_cooldown: Duration,
}

impl ReconcileCost {
    fn cooldown(&self) -> Duration {
        let busy = if self.busy < COOLDOWN_THRESHOLD { Duration::ZERO } else { self.busy };
        (busy * COOLDOWN_FACTOR).min(MAX_COOLDOWN).max(self.requested_cooldown)
    }
}

/// Awaits a future and adds the time spent polling it to `busy`.
async fn timed<F: Future>(work: F, busy: &mut Duration) -> F::Output {
    let mut work = pin!(work);
    poll_fn(|context| {
        let started = Instant::now();
        let polled = work.as_mut().poll(context);
        *busy += started.elapsed();
        polled
    })
    .await
}
