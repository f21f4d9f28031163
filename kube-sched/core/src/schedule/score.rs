//! The PreScore and Score phases of the scheduling cycle.

use super::filters::{PluginRejection, rejection_code};
use super::{Decision, EquivalenceCache, PluginScores};
use crate::framework::{
    Cycle, CycleExtensionPoint, EnabledPlugin, MAX_NODE_SCORE, NodeScore, Observer, ObserverHandle, Profile,
    ResultDependencies, Status,
};
use crate::snapshot::NodeId;

/// A Score plugin, compiled for one pod.
struct CompiledScorePlugin<'a> {
    /// The plugin's index in the profile.
    index: usize,
    enabled: &'a EnabledPlugin,
    score: Box<dyn NodeScore + 'a>,
}

/// Scores the feasible nodes. Scoring is skipped if there is only one. Fails if a normalized score is out of range.
pub(super) fn score_nodes<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    mut reuse: Option<&mut EquivalenceCache>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> Result<(), PluginRejection> {
    let Decision { feasible: nodes, scores, totals, .. } = decision;
    totals.clear();
    totals.resize(nodes.len(), 0);
    if nodes.len() < 2 {
        return Ok(());
    }

    let prepare = |observer: &mut ObserverHandle<'_, O>| compile(cycle, profile, nodes, observer);
    let compiled = observer.run_point(CycleExtensionPoint::PreScore, prepare, |_| None);

    let score = |observer: &mut ObserverHandle<'_, O>| {
        for mut compiled in compiled {
            let plugin_scores = compiled.apply(cycle, nodes, reuse.as_deref_mut(), observer)?;
            totals.iter_mut().zip(&plugin_scores.weighted).for_each(|(total, score)| *total += score);
            scores.push(plugin_scores);
        }
        Ok(())
    };
    observer.run_point(CycleExtensionPoint::Score, score, rejection_code)
}

fn compile<'a, O: Observer + ?Sized>(
    cycle: &Cycle<'a>,
    profile: &'a Profile,
    nodes: &[NodeId],
    observer: &mut ObserverHandle<'_, O>,
) -> Vec<CompiledScorePlugin<'a>> {
    let mut compiled = Vec::with_capacity(profile.plugins.len());
    for (index, enabled) in profile.plugins.iter().enumerate().filter(|(_, enabled)| enabled.weight != 0) {
        let Some(score) = enabled.plugin.as_score() else { continue };
        let compile = || score.compile(cycle, nodes);
        let score =
            observer.run_plugin(CycleExtensionPoint::PreScore, enabled.plugin.name(), compile, |_| None);
        if let Some(score) = score {
            observer.evaluated(CycleExtensionPoint::PreScore, index, 1);
            compiled.push(CompiledScorePlugin { index, enabled, score });
        }
    }
    compiled
}

impl CompiledScorePlugin<'_> {
    fn apply<O: Observer + ?Sized>(
        &mut self,
        cycle: &Cycle<'_>,
        nodes: &[NodeId],
        mut reuse: Option<&mut EquivalenceCache>,
        observer: &mut ObserverHandle<'_, O>,
    ) -> Result<PluginScores, PluginRejection> {
        let Self { index, enabled, score } = self;
        let plugin = enabled.plugin.name();
        let weight = enabled.weight;
        let (mut raw, mut weighted) =
            reuse.as_deref_mut().map_or_else(Default::default, EquivalenceCache::take_score_buffers);
        raw.resize(nodes.len(), 0);

        let reach = score.reach();
        let mut evaluations = 0;
        let mut evaluate = |nodes: &[NodeId], raw: &mut [i64]| {
            evaluations = nodes.len();
            score.score(nodes, raw);
        };
        let run_score = || match reuse {
            Some(reuse) if reach == ResultDependencies::Node => {
                reuse.scores(*index, cycle.snapshot, nodes, &mut raw, &mut evaluate);
            }
            _ => evaluate(nodes, &mut raw),
        };
        observer.run_plugin(CycleExtensionPoint::Score, plugin, run_score, |()| None);
        observer.evaluated(CycleExtensionPoint::Score, *index, evaluations);

        weighted.extend_from_slice(&raw);
        observer.run_plugin(
            CycleExtensionPoint::NormalizeScore,
            plugin,
            || score.normalize(&mut weighted),
            |()| None,
        );
        check_range(cycle, nodes, &weighted).map_err(|status| (plugin, status))?;
        weighted.iter_mut().for_each(|score| *score *= weight);

        Ok(PluginScores { plugin, weight, raw, weighted })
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
