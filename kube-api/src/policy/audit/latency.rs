//! The `apiserver.latency.k8s.io` annotations, which tell where a slow request spent its time.
//!
//! The request filters are handed the request's [`LatencyTracker`]. Calls of the store and of webhooks find it in a
//! task-local instead, because nothing that describes the request reaches them. The store is timed by a decorator of
//! `Store`, a public trait that has no parameter for it. Webhooks are also called for one of the server's own writes
//! while a request waits, when authentication records the use of a legacy token.
//!
//! Time that another task spends for a request is not counted, unless that task runs in [`LatencyTracker::scope`].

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

#[derive(Debug, Clone, Copy, Default)]
struct LayerTimes {
    authentication: Duration,
    impersonation: Duration,
    queue_wait: Duration,
    authorization: Duration,
    mutating_webhook: Duration,
    validating_webhook: Duration,
    store: Duration,
}

/// The time that one request has spent in each layer.
#[derive(Debug)]
pub(crate) struct LatencyTracker {
    started: Instant,
    /// Whether all layers are timed. Otherwise only webhooks are, for the metrics.
    is_audited: bool,
    layers: Mutex<LayerTimes>,
}

impl LatencyTracker {
    pub(crate) fn new(is_audited: bool) -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), is_audited, layers: Mutex::default() })
    }

    pub(crate) fn in_webhooks(&self) -> Duration {
        let layers = self.layers.lock();
        layers.mutating_webhook + layers.validating_webhook
    }

    /// Adds to the time that the request has spent in a layer.
    pub(crate) fn record(&self, layer: Layer, time: Duration) {
        let mut layers = self.layers.lock();
        match layer {
            Layer::Authentication => layers.authentication += time,
            Layer::Impersonation => layers.impersonation += time,
            Layer::QueueWait => layers.queue_wait += time,
            Layer::Authorization => layers.authorization += time,
            Layer::MutatingWebhook => layers.mutating_webhook += time,
            // Validating webhooks are called in parallel, so only the slowest one counts.
            Layer::ValidatingWebhook => layers.validating_webhook = layers.validating_webhook.max(time),
            Layer::Store => layers.store += time,
        }
    }

    /// Returns a guard that records the time until it is dropped, if the request is audited.
    pub(crate) fn start_timer(self: &Arc<Self>, layer: Layer) -> Option<LayerTimer> {
        if !self.is_audited {
            return None;
        }
        Some(LayerTimer { tracker: Arc::clone(self), layer, started: Instant::now() })
    }

    /// Returns the tracker of the request that the current task serves, if any.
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

        let layers = *self.layers.lock();
        let times = [
            ("authentication", layers.authentication),
            ("impersonation", layers.impersonation),
            ("apf-queue-wait", layers.queue_wait),
            ("authorization", layers.authorization),
            ("mutating-webhook", layers.mutating_webhook),
            ("validating-webhook", layers.validating_webhook),
            ("etcd", layers.store),
            ("total", total),
        ];
        times
            .into_iter()
            .filter(|(_, time)| !time.is_zero())
            .map(|(name, time)| annotation(name, time))
            .collect()
    }
}

/// Returns the key and value of a latency annotation.
fn annotation(name: &str, time: Duration) -> (String, String) {
    let time = SignedDuration::try_from(time).unwrap_or(SignedDuration::MAX);
    (format!("apiserver.latency.k8s.io/{name}"), kube_api_values::duration::format(time))
}

impl Layer {
    /// Records `time` for the request that the current task serves, if any.
    pub(crate) fn record(self, time: Duration) {
        if let Some(tracker) = LatencyTracker::current() {
            tracker.record(self, time);
        }
    }
}

/// Records the time spent in a layer when it is dropped, so that a request that fails there counts it too.
#[derive(Debug)]
pub(crate) struct LayerTimer {
    tracker: Arc<LatencyTracker>,
    layer: Layer,
    started: Instant,
}

impl Drop for LayerTimer {
    fn drop(&mut self) {
        self.tracker.record(self.layer, self.started.elapsed());
    }
}
