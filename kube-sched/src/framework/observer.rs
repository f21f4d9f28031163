//! Watching a decision while it is being made.

use super::Code;

/// An extension point of the scheduling cycle.
#[doc(alias = "ExtensionPoint")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Point {
    /// The pod is checked, and filters are compiled for it.
    PreFilter,
    /// Nodes are filtered.
    Filter,
    /// No node is feasible; plugins try a remedy such as preemption.
    PostFilter,
    /// Scores are compiled for the pod.
    PreScore,
    /// Feasible nodes are scored.
    Score,
    /// Scores are normalized.
    NormalizeScore,
}

impl Point {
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

/// The result of an extension point or plugin; `None` is success.
pub type Verdict = Option<Code>;

/// Receives progress callbacks from a scheduling cycle, so that callers can time it: the cycle itself has no clock, and
/// an observer cannot affect it. `()` is a zero-cost no-op observer.
///
/// An extension point begins and ends, and within it each plugin does, in sequence. A filter begins and ends once per
/// node that it evaluates; verdicts cached from an earlier pod are not evaluated again.
pub trait Observer {
    /// Whether to receive per-plugin callbacks; queried once per cycle.
    fn hears_plugins(&self) -> bool {
        false
    }

    /// An extension point begins.
    fn point_begins(&mut self, point: Point) {
        let _ = point;
    }

    /// An extension point ends.
    fn point_ends(&mut self, point: Point, verdict: Verdict) {
        let _ = (point, verdict);
    }

    /// Reports how often the plugin at this index of the profile was evaluated: once in PreFilter and PreScore if it
    /// applies to the pod, and once per evaluated node in Filter and Score. Called in every cycle, regardless of
    /// [`hears_plugins`](Self::hears_plugins).
    fn evaluated(&mut self, point: Point, place: usize, times: usize) {
        let _ = (point, place, times);
    }

    /// A plugin begins.
    fn plugin_begins(&mut self, point: Point, plugin: &'static str) {
        let _ = (point, plugin);
    }

    /// A plugin ends.
    fn plugin_ends(&mut self, point: Point, plugin: &'static str, verdict: Verdict) {
        let _ = (point, plugin, verdict);
    }
}

impl Observer for () {}

/// An observer, and whether it hears of plugins.
pub(crate) struct Watched<'o, O: ?Sized> {
    observer: &'o mut O,
    plugins: bool,
}

impl<'o, O: Observer + ?Sized> Watched<'o, O> {
    pub(crate) fn new(observer: &'o mut O) -> Self {
        Self { plugins: observer.hears_plugins(), observer }
    }

    /// Does what an extension point has to do.
    pub(crate) fn point<T>(
        &mut self,
        point: Point,
        work: impl FnOnce(&mut Self) -> T,
        verdict: impl FnOnce(&T) -> Verdict,
    ) -> T {
        self.observer.point_begins(point);
        let done = work(self);
        self.observer.point_ends(point, verdict(&done));
        done
    }

    /// Tells of evaluations.
    #[inline]
    pub(crate) fn evaluated(&mut self, point: Point, place: usize, times: usize) {
        self.observer.evaluated(point, place, times);
    }

    /// Asks a plugin.
    #[inline]
    pub(crate) fn plugin<T>(
        &mut self,
        point: Point,
        plugin: &'static str,
        work: impl FnOnce() -> T,
        verdict: impl FnOnce(&T) -> Verdict,
    ) -> T {
        if !self.plugins {
            return work();
        }
        self.observer.plugin_begins(point, plugin);
        let done = work();
        self.observer.plugin_ends(point, plugin, verdict(&done));
        done
    }
}
