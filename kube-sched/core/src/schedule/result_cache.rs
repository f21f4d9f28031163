//! Caches filter and score results between consecutive equivalent pods.

use std::collections::HashMap;
use std::sync::Arc;

use fastrand::Rng;

use super::cycle::decide;
use super::filters::PluginRejection;
use super::{Decision, PluginScores};
use crate::framework::{Observer, ObserverHandle, Plugin, PluginCache, Profile};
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
    verdicts: Vec<CachedFilterResult>,
    /// The filter results with nominated pods added, for the nodes that have nominated pods.
    nominated_verdicts: HashMap<NodeId, CachedFilterResult>,
    /// The cached raw scores, by plugin index and node. Each entry is the node's generation and the score.
    scores: Vec<Vec<(u64, i64)>>,
    /// Each plugin's own cache, by plugin index.
    memos: Vec<PluginCache>,
    scratch: StaleNodeScoreBuffers,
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

/// Scratch buffers for scoring the nodes whose cached score is stale: the nodes, their indices and their new
/// scores.
#[derive(Debug, Default)]
struct StaleNodeScoreBuffers {
    indices: Vec<usize>,
    nodes: Vec<NodeId>,
    scores: Vec<i64>,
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
        super::cycle::run_pre_enqueue(snapshot, pod, profile)
            .unwrap_or_else(|| self.schedule_dequeued(snapshot, pod, profile, rng, observer))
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
        self.recycled.scores.append(&mut decision.scores);
        self.recycled.scores.truncate(self.scores.len());
        self.recycled.decision = Some(decision);
    }

    pub(super) fn new_decision(&mut self, nodes: usize) -> Decision {
        match self.recycled.decision.take() {
            Some(recycled) => Decision::from_recycled(recycled, nodes),
            None => Decision::new(nodes),
        }
    }

    /// Returns two empty buffers, for raw and weighted scores.
    pub(super) fn take_score_buffers(&mut self) -> (Vec<i64>, Vec<i64>) {
        let Some(PluginScores { mut raw, mut weighted, .. }) = self.recycled.scores.pop() else {
            return Default::default();
        };
        raw.clear();
        weighted.clear();
        (raw, weighted)
    }

    /// Returns the cache of the plugin at this index in the profile.
    pub(super) fn memo(&mut self, plugin: usize) -> Option<&mut PluginCache> {
        self.memos.get_mut(plugin)
    }

    /// Drops the results that do not apply to this cycle.
    pub(super) fn prepare(&mut self, snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) {
        if !self.key.as_ref().is_some_and(|key| key.is_valid_for(snapshot, pod, profile)) {
            self.verdicts.clear();
            self.nominated_verdicts.clear();
            self.scores.clear();
            self.memos.clear();
            let plugins = profile.plugins.iter().map(|enabled| Arc::clone(&enabled.plugin)).collect();
            self.key = Some(ResultCacheKey {
                pod: pod.clone(),
                plugins,
                node_properties_stamp: snapshot.node_properties_stamp(),
                device_classes_stamp: snapshot.device_classes_stamp(),
            });
        }
        self.verdicts.resize(snapshot.slot_bound(), CachedFilterResult { stamp: 0, verdict: Ok(()) });
        self.scores.resize(profile.plugins.len(), Vec::new());
        self.memos.resize_with(profile.plugins.len(), PluginCache::default);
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
            self.verdicts.resize(index + 1, CachedFilterResult { stamp: 0, verdict: Ok(()) });
        }
        let cached = &mut self.verdicts[index];
        if cached.stamp != node.stamp() {
            *cached = CachedFilterResult { stamp: node.stamp(), verdict: evaluate() };
        }
        &cached.verdict
    }

    /// Returns the cached filter result for a node with its nominated pods added, if it was computed at the
    /// node generation `stamp`.
    pub(super) fn nominated_verdict(&self, node: NodeId, stamp: u64) -> Option<&Result<(), PluginRejection>> {
        self.nominated_verdicts
            .get(&node)
            .filter(|cached| cached.stamp == stamp)
            .map(|cached| &cached.verdict)
    }

    /// Caches the filter result for a node with its nominated pods added. The result must depend only on that node.
    pub(super) fn cache_nominated_verdict(
        &mut self,
        node: NodeId,
        stamp: u64,
        verdict: Result<(), PluginRejection>,
    ) {
        self.nominated_verdicts.insert(node, CachedFilterResult { stamp, verdict });
    }

    /// Fills in the raw scores of the plugin at this index, calling `score` only for changed nodes.
    pub(super) fn scores(
        &mut self,
        plugin: usize,
        snapshot: &Snapshot,
        nodes: &[NodeId],
        raw: &mut [i64],
        score: impl FnOnce(&[NodeId], &mut [i64]),
    ) {
        let Some(cached) = self.scores.get_mut(plugin) else { return score(nodes, raw) };
        cached.resize(snapshot.slot_bound(), (0, 0));
        let StaleNodeScoreBuffers { indices, nodes: changed, scores } = &mut self.scratch;
        indices.clear();
        changed.clear();
        for (index, (node, raw)) in nodes.iter().zip(raw.iter_mut()).enumerate() {
            let (stamp, score) = cached.get(node.index()).copied().unwrap_or_default();
            *raw = score;
            if stamp != snapshot.view(*node).stamp() {
                indices.push(index);
                changed.push(*node);
            }
        }
        scores.clear();
        scores.resize(changed.len(), 0);
        score(changed, scores);
        for ((index, node), score) in indices.iter().zip(changed.iter()).zip(scores.iter()) {
            if let (Some(raw), Some(cached)) = (raw.get_mut(*index), cached.get_mut(node.index())) {
                *raw = *score;
                *cached = (snapshot.view(*node).stamp(), *score);
            }
        }
    }
}

impl ResultCacheKey {
    fn is_valid_for(&self, snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) -> bool {
        let plugins = || self.plugins.iter().zip(&profile.plugins);
        self.node_properties_stamp == snapshot.node_properties_stamp()
            && self.device_classes_stamp == snapshot.device_classes_stamp()
            && self.plugins.len() == profile.plugins.len()
            && plugins().all(|(plugin, enabled)| Arc::ptr_eq(plugin, &enabled.plugin))
            && are_equivalent(&self.pod, pod)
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
