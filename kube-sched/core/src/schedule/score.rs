//! The PreScore and Score phases of the scheduling cycle.
//!
//! Each plugin scores all feasible nodes in one call. Its raw scores are normalized to `0..=MAX_NODE_SCORE`,
//! multiplied by its weight, and added to each node's total.

use super::filters::{PluginRejection, rejection_code};
use super::{Decision, EquivalenceCache, PluginScores};
use crate::framework::{
    Cycle, CycleExtensionPoint, EnabledPlugin, MAX_NODE_SCORE, NodeScore, Observer, ObserverHandle, Profile,
    ResultDependencies, Status,
};
use crate::snapshot::{NodeId, Snapshot};

/// A Score plugin, compiled for one pod.
struct CompiledScorePlugin<'a> {
    /// The plugin's index in the profile.
    index: usize,
    enabled: &'a EnabledPlugin,
    scorer: Box<dyn NodeScore + 'a>,
}

/// Scores the feasible nodes, and fills in the decision's scores and totals. Fails if a normalized score is out of
/// range.
pub(super) fn score_nodes<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    cache: Option<&mut EquivalenceCache>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> Result<(), PluginRejection> {
    decision.totals.clear();
    decision.totals.resize(decision.feasible.len(), 0);

    // A single feasible node wins whatever its score.
    if decision.feasible.len() < 2 {
        return Ok(());
    }

    observer.point_begins(CycleExtensionPoint::PreScore);
    let plugins = compile_score_plugins(cycle, profile, &decision.feasible, observer);
    observer.point_ends(CycleExtensionPoint::PreScore, None);

    observer.point_begins(CycleExtensionPoint::Score);
    let result = run_score_plugins(cycle, plugins, cache, decision, observer);
    observer.point_ends(CycleExtensionPoint::Score, rejection_code(&result));
    result
}

/// Adds the weighted scores of one plugin or extender to the total of each node.
#[inline]
pub(super) fn add_to_totals(totals: &mut [i64], scores: &PluginScores) {
    for (total, score) in totals.iter_mut().zip(&scores.weighted) {
        *total += score;
    }
}

/// Compiles the Score plugins that have a weight and apply to the pod.
fn compile_score_plugins<'a, O: Observer + ?Sized>(
    cycle: &Cycle<'a>,
    profile: &'a Profile,
    nodes: &[NodeId],
    observer: &mut ObserverHandle<'_, O>,
) -> Vec<CompiledScorePlugin<'a>> {
    let mut compiled = Vec::with_capacity(profile.plugins.len());

    for (index, enabled) in profile.plugins.iter().enumerate() {
        if enabled.weight == 0 {
            continue;
        }
        let Some(score) = enabled.plugin.as_score() else { continue };

        let name = enabled.plugin.name();
        let scorer = observer
            .run_infallible_plugin(CycleExtensionPoint::PreScore, name, || score.compile(cycle, nodes));
        if let Some(scorer) = scorer {
            observer.evaluated(CycleExtensionPoint::PreScore, index, 1);
            compiled.push(CompiledScorePlugin { index, enabled, scorer });
        }
    }
    compiled
}

fn run_score_plugins<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    plugins: Vec<CompiledScorePlugin<'_>>,
    mut cache: Option<&mut EquivalenceCache>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> Result<(), PluginRejection> {
    for mut plugin in plugins {
        let scores = plugin.run(cycle, &decision.feasible, cache.as_deref_mut(), observer)?;
        add_to_totals(&mut decision.totals, &scores);
        decision.scores.push(scores);
    }
    Ok(())
}

impl CompiledScorePlugin<'_> {
    /// Returns the plugin's raw and weighted score for each of `nodes`.
    fn run<O: Observer + ?Sized>(
        &mut self,
        cycle: &Cycle<'_>,
        nodes: &[NodeId],
        mut cache: Option<&mut EquivalenceCache>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<PluginScores, PluginRejection> {
        let plugin = self.enabled.plugin.name();
        let weight = self.enabled.weight;
        let (mut raw, mut weighted) = match &mut cache {
            Some(cache) => cache.take_score_buffers(),
            None => (Vec::new(), Vec::new()),
        };

        raw.resize(nodes.len(), 0);
        let evaluations = observer.run_infallible_plugin(CycleExtensionPoint::Score, plugin, || {
            self.fill_raw_scores(cycle.snapshot, nodes, &mut raw, cache)
        });
        observer.evaluated(CycleExtensionPoint::Score, self.index, evaluations);

        // A copy is normalized, because the decision reports the raw scores too.
        weighted.extend_from_slice(&raw);
        observer.run_infallible_plugin(CycleExtensionPoint::NormalizeScore, plugin, || {
            self.scorer.normalize(&mut weighted);
        });
        check_range(cycle, nodes, &weighted).map_err(|status| (plugin, status))?;

        for score in &mut weighted {
            *score *= weight;
        }
        Ok(PluginScores { plugin, weight, raw, weighted })
    }

    /// Writes the raw score of each node to `raw`, and returns for how many nodes the plugin had to be evaluated.
    fn fill_raw_scores(
        &mut self,
        snapshot: &Snapshot,
        nodes: &[NodeId],
        raw: &mut [i64],
        cache: Option<&mut EquivalenceCache>,
    ) -> usize {
        // The cache notices only that a node has changed, so it cannot keep a score that depends on other nodes' pods.
        if let Some(cache) = cache
            && self.scorer.reach() == ResultDependencies::Node
        {
            return cache.fill_raw_scores(self.index, &mut *self.scorer, snapshot, nodes, raw);
        }

        self.scorer.score(nodes, raw);
        nodes.len()
    }
}

/// Refuses a score that would outweigh those of all other plugins, whatever their weights.
fn check_range(cycle: &Cycle<'_>, nodes: &[NodeId], scores: &[i64]) -> Result<(), Status> {
    let Some(index) = scores.iter().position(|score| !(0..=MAX_NODE_SCORE).contains(score)) else {
        return Ok(());
    };

    let score = scores[index];
    let node = cycle.snapshot.view(nodes[index]).name();
    Err(Status::error(format!(
        "invalid score {score} for node {node}, it must be in the range [0, {MAX_NODE_SCORE}] after normalizing"
    )))
}
