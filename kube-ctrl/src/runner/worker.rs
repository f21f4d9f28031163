//! The loop that takes keys from a controller's queue.

use super::erased::{Controller, Erased};
use super::{Executor, Key, Look, Queue, Reconcile, Steps};
use crate::metrics::{Measured, Tally};
use crate::{Clock, Error, Metrics, Result};
use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A key rests so many times as long as it has kept a thread, so that one with thousands of objects that all change takes up only a
/// small part of a processor. The time that its actions have taken counts as rest.
const REST: u32 = 20;
/// It rests no longer than this.
const LONGEST_REST: Duration = Duration::from_millis(500);
/// Less than this is no reason to rest.
const SHORT: Duration = Duration::from_micros(200);
/// How long one observation and its actions may take before the key is given up for now.
const PATIENCE: Duration = Duration::from_secs(120);

/// A controller with its work queue and executor.
///
/// Several tasks may run the same worker: only one of them processes a given key at a time.
pub struct Worker<R> {
    driver: Arc<Driver>,
    controller: PhantomData<R>,
}

impl<R> fmt::Debug for Worker<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("queue", &self.driver.queue).finish_non_exhaustive()
    }
}

impl<R: Reconcile> Worker<R> {
    /// A worker for a controller that has been wired to the queue.
    pub fn new(controller: Arc<R>, queue: Arc<Queue>, executor: Executor, clock: Clock) -> Self {
        let controller = Arc::new(Erased(controller));
        let driver = Driver { controller, queue, executor, clock, metrics: Metrics::default() };
        Self { driver: Arc::new(driver), controller: PhantomData }
    }

    /// Reconciles keys until the queue closes or until `shutdown`, which interrupts the current key.
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        self.driver.clone().run(shutdown).await;
    }
}

/// A [`Worker`] without the controller's type.
pub(crate) struct Driver {
    pub(crate) controller: Arc<dyn Controller>,
    pub(crate) queue: Arc<Queue>,
    pub(crate) executor: Executor,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
}

impl Measured for Driver {
    fn measure(&self) -> Vec<Tally> {
        self.controller.measure()
    }
}

impl Driver {
    /// Works on keys until the queue closes, or until `shutdown` in the middle of one.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) {
        while let Some(key) = self.queue.next().await {
            let (began, mut busy) = (Instant::now(), Duration::ZERO);
            let worked = tokio::select! {
                () = shutdown.cancelled() => return,
                worked = tokio::time::timeout(PATIENCE, self.reconcile(&key, &mut busy)) => worked,
            };
            match worked {
                Ok(outcome) => self.settle(&key, outcome),
                Err(_) => self.queue.add_rate_limited(key.clone()),
            }
            let rest = if busy < SHORT { Duration::ZERO } else { (busy * REST).min(LONGEST_REST) };
            self.queue.done_for(&key, rest.saturating_sub(began.elapsed()));
        }
    }

    /// Works on a key once; `busy` grows by the time for which looking and deciding have kept the thread.
    async fn reconcile(&self, key: &Key, busy: &mut Duration) -> Result<Option<Duration>> {
        let (began, step) = (Instant::now(), self.clock.step());
        let Some(view) = timed(self.controller.observe(key), busy).await? else { return Ok(None) };
        let plan = timed(async { view.plan(self.clock.now()) }, busy).await;
        if self.clock.has_stepped_since(step) {
            // The view's times and the plan's are of two different clocks.
            return Ok(Some(Duration::ZERO));
        }
        let steps = Steps::of(&plan.actions);
        let outcome = self.executor.run(plan.actions).await;
        let report = timed(async { view.report(&outcome, self.clock.now()) }, busy).await;
        let look =
            Look { steps, outcome: &outcome, report: &report, took: began.elapsed(), now: self.clock.now() };
        let tallies = view.count(&look);
        let told = self.executor.run(report.actions).await;
        if told.is_ok() {
            tallies.into_iter().for_each(|tally| self.metrics.add(tally));
        }
        outcome.and(told)?;
        Ok([plan.requeue, report.requeue].into_iter().flatten().min())
    }

    fn settle(&self, key: &Key, outcome: Result<Option<Duration>>) {
        match outcome {
            Ok(requeue) => {
                self.queue.forget(key);
                if let Some(delay) = requeue {
                    self.queue.add_after(key.clone(), delay);
                }
            }
            Err(Error::Terminating(_)) => self.queue.forget(key),
            Err(error) => {
                tracing::debug!(controller = self.controller.name(), %key, %error, "reconcile failed, requeueing");
                self.queue.add_rate_limited(key.clone());
            }
        }
    }
}

/// Does some work, and adds the time for which that keeps the thread.
async fn timed<F: Future>(work: F, busy: &mut Duration) -> F::Output {
    let mut work = pin!(work);
    poll_fn(|context| {
        let began = Instant::now();
        let polled = work.as_mut().poll(context);
        *busy += began.elapsed();
        polled
    })
    .await
}
