//! Caches filter and score results between consecutive equivalent pods.
//!
//! Each result is stored with the generation (`stamp`) that its node had at the time. The snapshot renews that
//! generation whenever the node or its pods change, so a stale result is recognized without any notification.

use std::collections::HashMap;
use std::sync::Arc;

use fastrand::Rng;

use super::cycle::{decide, run_pre_enqueue};
use super::filters::PluginRejection;
use super::{Decision, PluginScores};
use crate::framework::{NodeScore, Observer, ObserverHandle, Plugin, PluginCache, Profile};
use crate::pod::PodInfo;
use crate::snapshot::{NodeId, NodeView, Snapshot};

/// A cache of the previous pod's filter results and scores, for pods that differ only in name.
///
/// A filter result or score that depends only on a node and on the pod's spec and shared metadata is valid
/// until the node changes; only changed nodes are re-evaluated. Anything that depends on the rest of the
/// cluster, such as pod affinity and topology spread, is evaluated every time. Decisions are identical to
/// uncached ones, explanations included. Memory: about 100 bytes per node.
#[derive(Debug, Default)]
pub struct EquivalenceCache {
    key: Option<ResultCacheKey>,
    /// The results of the node-local filters, by node index.
    verdicts: Vec<CachedFilterResult>,
    /// The filter results with nominated pods added, for the nodes that have nominated pods.
    nominated_verdicts: HashMap<NodeId, CachedFilterResult>,
    /// The raw scores, by plugin index and then by node index.
    scores: Vec<Vec<CachedScore>>,
    /// Each plugin's own cache, by plugin index.
    plugin_caches: Vec<PluginCache>,
    stale: StaleScores,
    recycled: ResultBufferPool,
    /// The number of nodes rejected for the previous pod, used to preallocate the next pod's list.
    pub(super) last_rejected_count: usize,
}

/// The pod, plugins and node properties that the cached results are valid for.
#[derive(Debug)]
struct ResultCacheKey {
    pod: PodInfo,
    plugins: Vec<Arc<dyn Plugin>>,
    /// The snapshot's generation of all Node objects, excluding their pods.
    node_properties_stamp: u64,
    /// The generation of the DeviceClasses, which decide whether an extended resource comes from the node.
    device_classes_stamp: u64,
}

/// A cached filter result, valid while the node's generation equals `stamp`.
#[derive(Debug, Clone)]
struct CachedFilterResult {
    stamp: u64,
    verdict: Result<(), PluginRejection>,
}

impl CachedFilterResult {
    /// An entry that is valid for no node, because generations start at 1.
    const EMPTY: Self = Self { stamp: 0, verdict: Ok(()) };
}

/// A cached raw score, valid while the node's generation equals `stamp`. The default is valid for no node.
#[derive(Debug, Clone, Copy, Default)]
struct CachedScore {
    stamp: u64,
    score: i64,
}

/// Scratch buffers for the nodes whose cached score is stale. They are parallel vectors, because a scorer takes slices.
#[derive(Debug, Default)]
struct StaleScores {
    /// Each node's position among the feasible nodes.
    positions: Vec<usize>,
    nodes: Vec<NodeId>,
    new_scores: Vec<i64>,
}

/// Vector allocations from earlier scheduling cycles, kept for reuse.
#[derive(Debug, Default)]
struct ResultBufferPool {
    decision: Option<Decision>,
    scores: Vec<PluginScores>,
}

impl EquivalenceCache {
    /// Runs a [scheduling cycle](super::schedule()), reusing the previous pod's results.
    #[must_use]
    pub fn schedule(
        &mut self,
        snapshot: &Snapshot,
        pod: &PodInfo,
        profile: &Profile,
        rng: &mut Rng,
    ) -> Decision {
        self.schedule_observed(snapshot, pod, profile, rng, &mut ())
    }

    /// Runs a [cached scheduling cycle](Self::schedule), and reports its progress to `observer`.
    #[must_use]
    pub fn schedule_observed(
        &mut self,
        snapshot: &Snapshot,
        pod: &PodInfo,
        profile: &Profile,
        rng: &mut Rng,
        observer: &mut (impl Observer + ?Sized),
    ) -> Decision {
        if let Some(decision) = run_pre_enqueue(snapshot, pod, profile) {
            return decision;
        }
        self.schedule_dequeued(snapshot, pod, profile, rng, observer)
    }

    /// Schedules a pod from the scheduling queue, which has run the PreEnqueue plugins.
    pub(crate) fn schedule_dequeued(
        &mut self,
        snapshot: &Snapshot,
        pod: &PodInfo,
        profile: &Profile,
        rng: &mut Rng,
        observer: &mut (impl Observer + ?Sized),
    ) -> Decision {
        self.prepare(snapshot, pod, profile);
        decide(snapshot, pod, profile, rng, Some(self), &mut ObserverHandle::new(observer))
    }

    /// Recycles a decision that is no longer needed: the next one reuses its allocations.
    pub fn recycle(&mut self, mut decision: Decision) {
        // A cycle takes at most one pair of buffers for each plugin, so more are never needed.
        self.recycled.scores.append(&mut decision.scores);
        self.recycled.scores.truncate(self.scores.len());
        self.recycled.decision = Some(decision);
    }

    /// Returns an empty decision, with recycled allocations if there are any.
    pub(super) fn new_decision(&mut self, total_nodes: usize) -> Decision {
        match self.recycled.decision.take() {
            Some(recycled) => Decision::from_recycled(recycled, total_nodes),
            None => Decision::new(total_nodes),
        }
    }

    /// Returns two empty buffers, for raw and weighted scores.
    pub(super) fn take_score_buffers(&mut self) -> (Vec<i64>, Vec<i64>) {
        let Some(PluginScores { mut raw, mut weighted, .. }) = self.recycled.scores.pop() else {
            return (Vec::new(), Vec::new());
        };
        raw.clear();
        weighted.clear();
        (raw, weighted)
    }

    /// Returns the cache of the plugin at this index in the profile.
    pub(super) fn plugin_cache(&mut self, plugin: usize) -> Option<&mut PluginCache> {
        self.plugin_caches.get_mut(plugin)
    }

    /// Drops the results that do not apply to this cycle.
    pub(super) fn prepare(&mut self, snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) {
        let is_valid = self.key.as_ref().is_some_and(|key| key.is_valid_for(snapshot, pod, profile));
        if !is_valid {
            self.verdicts.clear();
            self.nominated_verdicts.clear();
            self.scores.clear();
            self.plugin_caches.clear();
            self.key = Some(ResultCacheKey::new(snapshot, pod, profile));
        }

        self.verdicts.resize(snapshot.slot_bound(), CachedFilterResult::EMPTY);
        self.scores.resize(profile.plugins.len(), Vec::new());
        self.plugin_caches.resize_with(profile.plugins.len(), PluginCache::default);
    }

    /// Returns the cached result of the filters that depend on this node alone, evaluating them again if the
    /// node has changed.
    pub(super) fn verdict(
        &mut self,
        node: NodeView<'_>,
        evaluate: impl FnOnce() -> Result<(), PluginRejection>,
    ) -> &Result<(), PluginRejection> {
        let index = node.id().index();
        if index >= self.verdicts.len() {
            self.verdicts.resize(index + 1, CachedFilterResult::EMPTY);
        }

        let cached = &mut self.verdicts[index];
        if cached.stamp != node.stamp() {
            *cached = CachedFilterResult { stamp: node.stamp(), verdict: evaluate() };
        }
        &cached.verdict
    }

    /// Returns the cached filter result for a node with its nominated pods added, unless the node has changed since.
    pub(super) fn nominated_verdict(&self, node: NodeView<'_>) -> Option<&Result<(), PluginRejection>> {
        match self.nominated_verdicts.get(&node.id()) {
            Some(cached) if cached.stamp == node.stamp() => Some(&cached.verdict),
            _ => None,
        }
    }

    /// Caches the filter result for a node with its nominated pods added. The result must depend only on that node.
    pub(super) fn insert_nominated_verdict(
        &mut self,
        node: NodeView<'_>,
        verdict: Result<(), PluginRejection>,
    ) {
        self.nominated_verdicts.insert(node.id(), CachedFilterResult { stamp: node.stamp(), verdict });
    }

    /// Writes the raw scores of the plugin at index `plugin` to `raw`. Only the nodes that have changed are passed to
    /// `scorer`; returns their number.
    pub(super) fn fill_raw_scores(
        &mut self,
        plugin: usize,
        scorer: &mut dyn NodeScore,
        snapshot: &Snapshot,
        nodes: &[NodeId],
        raw: &mut [i64],
    ) -> usize {
        let Some(cached_scores) = self.scores.get_mut(plugin) else {
            scorer.score(nodes, raw);
            return nodes.len();
        };
        cached_scores.resize(snapshot.slot_bound(), CachedScore::default());

        // Every cached score is copied; the stale ones are overwritten below.
        let stale = &mut self.stale;
        stale.positions.clear();
        stale.nodes.clear();
        for (position, (&node, raw)) in nodes.iter().zip(raw.iter_mut()).enumerate() {
            let cached = cached_scores.get(node.index()).copied().unwrap_or_default();
            *raw = cached.score;
            if cached.stamp != snapshot.view(node).stamp() {
                stale.positions.push(position);
                stale.nodes.push(node);
            }
        }

        stale.new_scores.clear();
        stale.new_scores.resize(stale.nodes.len(), 0);
        scorer.score(&stale.nodes, &mut stale.new_scores);

        for (&position, &score) in stale.positions.iter().zip(&stale.new_scores) {
            let node = nodes[position];
            if let Some(cached) = cached_scores.get_mut(node.index()) {
                raw[position] = score;
                *cached = CachedScore { stamp: snapshot.view(node).stamp(), score };
            }
        }
        stale.nodes.len()
    }
}

impl ResultCacheKey {
    fn new(snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) -> Self {
        Self {
            pod: pod.clone(),
            plugins: profile.plugins.iter().map(|enabled| Arc::clone(&enabled.plugin)).collect(),
            node_properties_stamp: snapshot.node_properties_stamp(),
            device_classes_stamp: snapshot.device_classes_stamp(),
        }
    }

    fn is_valid_for(&self, snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) -> bool {
        self.node_properties_stamp == snapshot.node_properties_stamp()
            && self.device_classes_stamp == snapshot.device_classes_stamp()
            && self.has_same_plugins(profile)
            && are_equivalent(&self.pod, pod)
    }

    /// Compares plugin instances instead of names, because two instances of a plugin may have different arguments.
    fn has_same_plugins(&self, profile: &Profile) -> bool {
        if self.plugins.len() != profile.plugins.len() {
            return false;
        }
        self.plugins
            .iter()
            .zip(&profile.plugins)
            .all(|(cached, enabled)| Arc::ptr_eq(cached, &enabled.plugin))
    }
}

/// Whether two pods are equivalent for filters and scores: they may differ only in their names and the
/// generated name of the ServiceAccount token volume.
fn are_equivalent(a: &PodInfo, b: &PodInfo) -> bool {
    a.node_name == b.node_name
        && a.priority == b.priority
        && a.requests == b.requests
        && a.nonzero == b.nonzero
        && a.has_same_template(b)
}
