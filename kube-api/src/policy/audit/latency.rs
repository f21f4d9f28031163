//! The `apiserver.latency.k8s.io` annotations, which tell where a slow request spent its time. The tracker is
//! task-local, so that the store and the webhooks need not be handed it.

use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use parking_lot::Mutex;
use tokio::task::futures::TaskLocalFuture;
use tokio::time::Instant;

/// Requests that take no longer get no annotations, as upstream.
const THRESHOLD: Duration = Duration::from_millis(500);

tokio::task_local! {
    static TRACKER: Option<Arc<LatencyTracker>>;
}

/// A part of the server in which a request spends time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layer {
    Authentication,
    Impersonation,
    QueueWait,
    Authorization,
    MutatingWebhook,
    ValidatingWebhook,
    Store,
}

/// The names of the annotations, in the order of the variants of [`Layer`].
const NAMES: [&str; 7] = [
    "authentication",
    "impersonation",
    "apf-queue-wait",
    "authorization",
    "mutating-webhook",
    "validating-webhook",
    "etcd",
];

/// The time that one request has spent in each layer.
#[derive(Debug)]
pub(crate) struct LatencyTracker {
    started: Instant,
    /// Whether all layers are timed. Otherwise only webhooks are, for the metrics.
    is_audited: bool,
    layers: Mutex<[Duration; NAMES.len()]>,
}

impl LatencyTracker {
    pub(crate) fn new(is_audited: bool) -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), is_audited, layers: Mutex::default() })
    }

    pub(crate) fn in_webhooks(&self) -> Duration {
        let layers = self.layers.lock();
        layers[Layer::MutatingWebhook as usize] + layers[Layer::ValidatingWebhook as usize]
    }

    pub(crate) fn current() -> Option<Arc<Self>> {
        TRACKER.try_with(Clone::clone).ok().flatten()
    }

    /// Runs `work` with `tracker` as the current one.
    pub(crate) fn scope<F: Future>(
        tracker: Option<Arc<Self>>,
        work: F,
    ) -> TaskLocalFuture<Option<Arc<Self>>, F> {
        TRACKER.scope(tracker, work)
    }

    pub(super) fn annotations(&self) -> Vec<(String, String)> {
        let total = self.started.elapsed();
        if total <= THRESHOLD {
            return Vec::new();
        }
        let annotation = |(name, time): (&str, Duration)| {
            let time = SignedDuration::try_from(time).unwrap_or(SignedDuration::MAX);
            (format!("apiserver.latency.k8s.io/{name}"), kube_api_values::duration::format(time))
        };
        let layers = NAMES.into_iter().zip(*self.layers.lock()).filter(|(_, time)| !time.is_zero());
        layers.chain([("total", total)]).map(annotation).collect()
    }
}

impl Layer {
    /// Adds `time` to the current request's, if it is tracked.
    pub(crate) fn record(self, time: Duration) {
        let Some(tracker) = LatencyTracker::current() else { return };
        let spent = &mut tracker.layers.lock()[self as usize];
        // Validating webhooks are called in parallel.
        *spent = if self == Self::ValidatingWebhook { time.max(*spent) } else { *spent + time };
    }

    /// Returns a guard that records the time until it is dropped, if the current request is tracked.
    pub(crate) fn start(self) -> Option<LayerTimer> {
        let is_audited =
            TRACKER.try_with(|tracker| tracker.as_ref().is_some_and(|tracker| tracker.is_audited));
        is_audited.unwrap_or_default().then(|| LayerTimer(self, Instant::now()))
    }
}

#[derive(Debug)]
pub(crate) struct LayerTimer(Layer, Instant);

impl Drop for LayerTimer {
    fn drop(&mut self) {
        self.0.record(self.1.elapsed());
    }
}
