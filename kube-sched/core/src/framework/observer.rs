//! Instrumentation hooks for the scheduling cycle.

use super::Code;

/// An extension point of the scheduling cycle.
#[doc(alias = "ExtensionPoint")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CycleExtensionPoint {
    /// PreFilter: plugins check the pod, and precompute their per-node filters.
    PreFilter,
    /// Filter: plugins rule out the nodes that cannot run the pod.
    Filter,
    /// No node is feasible; plugins try to make the pod schedulable, typically by preemption.
    PostFilter,
    /// PreScore: plugins precompute their scoring state for the pod.
    PreScore,
    /// Feasible nodes are scored.
    Score,
    /// Scores are normalized.
    NormalizeScore,
}

impl CycleExtensionPoint {
    /// The extension point's label value in upstream's metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PreFilter => "PreFilter",
            Self::Filter => "Filter",
            Self::PostFilter => "PostFilter",
            Self::PreScore => "PreScore",
            Self::Score => "Score",
            Self::NormalizeScore => "ScoreExtensionNormalize",
        }
    }
}

/// Receives progress callbacks from a scheduling cycle, so that callers can time it: the cycle itself has no clock, and
/// an observer cannot affect it. `()` is a zero-cost no-op observer.
///
/// Plugin callbacks are nested, in sequence, between the begin and end callbacks of their extension point. A
/// Filter plugin begins and ends once per node that it evaluates; results cached from an earlier pod are not
/// evaluated again.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// # use std::sync::Arc;
/// # use serde_json::json;
/// use kube_sched::fastrand::Rng;
/// use kube_sched::framework::{CycleExtensionPoint, Observer, Profile};
/// use kube_sched::testing::{node, pod};
/// use kube_sched::{EquivalenceCache, Snapshot};
///
/// #[derive(Default)]
/// struct Trace(Vec<&'static str>);
///
/// impl Observer for Trace {
///     fn point_begins(&mut self, point: CycleExtensionPoint) {
///         self.0.push(point.as_str());
///     }
/// }
///
/// let mut snapshot = Snapshot::new();
/// snapshot.upsert_node(Arc::new(node("a", json!({}))));
/// let web = pod("web", json!({}));
///
/// let mut trace = Trace::default();
/// let mut cache = EquivalenceCache::default();
/// let decision = cache.schedule_observed(&snapshot, &web, &Profile::default(), &mut Rng::with_seed(0), &mut trace);
/// assert!(decision.node().is_some());
/// assert_eq!(trace.0[..2], ["PreFilter", "Filter"]);
/// ```
pub trait Observer {
    /// Whether to receive per-plugin callbacks; queried once per cycle.
    fn observes_plugins(&self) -> bool {
        false
    }

    /// Called before the plugins of an extension point run.
    fn point_begins(&mut self, point: CycleExtensionPoint) {
        let _ = point;
    }

    /// Called after the plugins of an extension point have run; a `verdict` of `None` is success.
    fn point_ends(&mut self, point: CycleExtensionPoint, verdict: Option<Code>) {
        let _ = (point, verdict);
    }

    /// Reports how often the plugin at this index of the profile was evaluated: once in PreFilter and PreScore if it
    /// applies to the pod, and once per evaluated node in Filter and Score. Called in every cycle, regardless of
    /// [`observes_plugins`](Self::observes_plugins).
    fn evaluated(&mut self, point: CycleExtensionPoint, index: usize, times: usize) {
        let _ = (point, index, times);
    }

    /// Called before a plugin runs at an extension point.
    fn plugin_begins(&mut self, point: CycleExtensionPoint, plugin: &'static str) {
        let _ = (point, plugin);
    }

    /// Called after a plugin has run at an extension point.
    fn plugin_ends(&mut self, point: CycleExtensionPoint, plugin: &'static str, verdict: Option<Code>) {
        let _ = (point, plugin, verdict);
    }
}

impl Observer for () {}

/// Wraps an observer, and caches whether it wants per-plugin callbacks.
#[derive(Debug)]
pub struct ObserverHandle<'o, O: ?Sized> {
    observer: &'o mut O,
    observes_plugins: bool,
}

impl<'o, O: Observer + ?Sized> ObserverHandle<'o, O> {
    /// Asks the observer once whether it wants per-plugin callbacks.
    pub fn new(observer: &'o mut O) -> Self {
        Self { observes_plugins: observer.observes_plugins(), observer }
    }

    /// Reports that an extension point begins. Every path from here must reach [`point_ends`](Self::point_ends).
    pub(crate) fn point_begins(&mut self, point: CycleExtensionPoint) {
        self.observer.point_begins(point);
    }

    /// Reports that an extension point has ended; a `verdict` of `None` is success.
    pub(crate) fn point_ends(&mut self, point: CycleExtensionPoint, verdict: Option<Code>) {
        self.observer.point_ends(point, verdict);
    }

    /// Reports a plugin's evaluation count to the observer.
    #[inline]
    pub(crate) fn evaluated(&mut self, point: CycleExtensionPoint, index: usize, times: usize) {
        self.observer.evaluated(point, index, times);
    }

    /// Runs a plugin, between the observer's per-plugin callbacks if they are enabled.
    #[inline]
    pub(crate) fn run_plugin<T>(
        &mut self,
        point: CycleExtensionPoint,
        plugin: &'static str,
        work: impl FnOnce() -> T,
        verdict: impl FnOnce(&T) -> Option<Code>,
    ) -> T {
        if !self.observes_plugins {
            return work();
        }

        self.observer.plugin_begins(point, plugin);
        let result = work();
        self.observer.plugin_ends(point, plugin, verdict(&result));
        result
    }

    /// Like [`run_plugin`](Self::run_plugin), for work that is always reported as a success.
    #[inline]
    pub(crate) fn run_infallible_plugin<T>(
        &mut self,
        point: CycleExtensionPoint,
        plugin: &'static str,
        work: impl FnOnce() -> T,
    ) -> T {
        self.run_plugin(point, plugin, work, |_| None)
    }
}
