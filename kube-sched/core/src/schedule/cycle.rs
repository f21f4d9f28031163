//! The phases of a scheduling cycle: filtering, then scoring or PostFilter.

use fastrand::Rng;

use super::filters::{CompiledFilters, PluginRejection, rejection_code, status_code};
use super::score::score_nodes;
use super::search::{FeasibleNodeFinder, check_filters};
use super::{Decision, EquivalenceCache, FailedAt, Outcome, PluginScores};
use crate::framework::plugin::NO_EXTENSION_POINT;
use crate::framework::{
    Code, Cycle, CycleExtensionPoint, FeasibleNodes, Observer, ObserverHandle, PostFilterOutcome, Profile,
    Status,
};
use crate::pod::PodInfo;
use crate::snapshot::{NodeId, Snapshot};
use crate::terms::MAX_TERMS;

/// The plugin that is named for a pod with too many terms, even in a profile without it.
const TERM_LIMIT_PLUGIN: &str = "InterPodAffinity";

/// Runs one scheduling cycle: decides which node `pod` runs on.
///
/// The cycle reads only its arguments and mutates only `rng`, so the same arguments give the same decision.
/// The search starts at a random node and stops once enough feasible nodes are found; ties are broken at
/// random. The result cache [`EquivalenceCache`] gives the same decisions faster for many equivalent pods.
///
/// A pod that a PreEnqueue plugin holds back, such as one with scheduling gates, is unschedulable, with that plugin
/// in [`Decision::refused_pod`]. To see where it would go, use a profile without that plugin.
#[doc(alias = "schedulePod")]
#[must_use]
pub fn schedule(snapshot: &Snapshot, pod: &PodInfo, profile: &Profile, rng: &mut Rng) -> Decision {
    run_pre_enqueue(snapshot, pod, profile)
        .unwrap_or_else(|| decide(snapshot, pod, profile, rng, None, &mut ObserverHandle::new(&mut ())))
}

/// Checks the profile's plugins and runs PreEnqueue, for a caller without a validated configuration and a scheduling
/// queue. Returns the decision if the cycle must not begin.
pub(super) fn run_pre_enqueue(snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) -> Option<Decision> {
    if let Some(plugin) = profile.plugin_without_extension_point() {
        let message = format!("plugin {plugin:?} {NO_EXTENSION_POINT}");
        return Some(Decision::invalid_profile(snapshot.node_count(), plugin, message));
    }

    let view = snapshot.gate_view();
    let refusal = profile.plugins.iter().map(|enabled| &enabled.plugin).find_map(|plugin| {
        let status = plugin.as_pre_enqueue()?.pre_enqueue(pod, &view).err()?;
        Some((plugin.name(), status))
    })?;
    Some(Decision { refused_pod: Some(refusal), ..Decision::new(snapshot.node_count()) })
}

pub(super) fn decide<O: Observer + ?Sized>(
    snapshot: &Snapshot,
    pod: &PodInfo,
    profile: &Profile,
    rng: &mut Rng,
    mut reuse: Option<&mut EquivalenceCache>,
    observer: &mut ObserverHandle<'_, O>,
) -> Decision {
    let cycle = Cycle { snapshot, pod };
    let mut decision = find_feasible_nodes(&cycle, profile, rng, reuse.as_deref_mut(), observer);
    if decision.needs_post_filter() {
        run_post_filter(&cycle, profile, reuse, &mut decision, observer);
    } else if !decision.feasible.is_empty() {
        score_and_select(&cycle, profile, rng, reuse, Vec::new(), &mut decision, observer);
    }
    decision
}

/// The first phase: runs PreFilter and Filter to find the feasible nodes.
pub fn find_feasible_nodes<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    rng: &mut Rng,
    mut reuse: Option<&mut EquivalenceCache>,
    observer: &mut ObserverHandle<'_, O>,
) -> Decision {
    let nodes = cycle.snapshot.node_count();
    let mut decision =
        reuse.as_deref_mut().map_or_else(|| Decision::new(nodes), |reuse| reuse.new_decision(nodes));
    if decision.total_nodes == 0 {
        return decision;
    }

    if cycle.pod.terms().is_some_and(|terms| terms.is_over_limit) {
        let reason =
            format!("the pod has more than {MAX_TERMS} pod affinity terms and topology spread constraints");
        decision.record_pre_filter_failure(TERM_LIMIT_PLUGIN, Status::unresolvable(reason));
        return decision;
    }

    match run_pre_filter(cycle, profile, &mut decision, observer) {
        Err((plugin, status)) => decision.record_pre_filter_failure(plugin, status),
        Ok((candidates, filters)) => {
            let mut finder = FeasibleNodeFinder::new(cycle, profile, filters, reuse);
            let run_filters = |observer: &mut ObserverHandle<'_, O>| {
                let found = finder.search(candidates.as_deref(), rng, &mut decision, observer);
                finder.report_filter_evaluations(observer);
                found
            };
            if let Err((plugin, status)) =
                observer.run_point(CycleExtensionPoint::Filter, run_filters, rejection_code)
            {
                decision.outcome = Outcome::Failed { stage: FailedAt::Filter, plugin, status };
                decision.feasible.clear();
            }
        }
    }

    decision
}

/// The result of PreFilter: the candidate nodes (`None` for all nodes) and the compiled filters.
type PreFilterOutput<'a> = (Option<Vec<NodeId>>, CompiledFilters<'a>);

fn run_pre_filter<'a, O: Observer + ?Sized>(
    cycle: &Cycle<'a>,
    profile: &'a Profile,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> Result<PreFilterOutput<'a>, PluginRejection> {
    let work = |observer: &mut ObserverHandle<'_, O>| {
        let candidates = run_pre_filter_plugins(cycle, profile, decision, observer)?;
        let filters = CompiledFilters::compile(cycle, profile, observer);
        filters.report_pre_filter_evaluations(observer);
        Ok((candidates, filters))
    };
    observer.run_point(CycleExtensionPoint::PreFilter, work, rejection_code)
}

/// The second phase if any node is feasible: scores the nodes and selects the best. `extra_scores` are the
/// extenders' scores, in node order.
pub fn score_and_select<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    rng: &mut Rng,
    reuse: Option<&mut EquivalenceCache>,
    extra_scores: Vec<PluginScores>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) {
    if let Err((plugin, status)) = score_nodes(cycle, profile, reuse, decision, observer) {
        decision.outcome = Outcome::Failed { stage: FailedAt::Score, plugin, status };
        decision.totals.clear();
        return;
    }
    for scores in &extra_scores {
        decision.totals.iter_mut().zip(&scores.weighted).for_each(|(total, score)| *total += score);
    }
    decision.scores.extend(extra_scores);
    select_host(cycle, rng, decision);
}

/// Applies every filter of `profile` to one node.
///
/// # Errors
/// Returns the status of the first Filter plugin that rejects the node.
pub fn check_node(snapshot: &Snapshot, pod: &PodInfo, profile: &Profile, node: NodeId) -> Result<(), Status> {
    check_filters(&Cycle { snapshot, pod }, profile, node).map_err(|(_, status)| status)
}

/// Runs the PreFilter plugins, and returns the candidate nodes; `None` means all nodes.
fn run_pre_filter_plugins<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> Result<Option<Vec<NodeId>>, PluginRejection> {
    let mut candidates: Option<Vec<NodeId>> = None;
    for (index, plugin) in profile.plugins.iter().map(|enabled| &enabled.plugin).enumerate() {
        let Some(pre_filter) = plugin.as_pre_filter() else { continue };
        let result = observer.run_plugin(
            CycleExtensionPoint::PreFilter,
            plugin.name(),
            || pre_filter.pre_filter(cycle),
            status_code,
        );

        // If a PreFilter plugin accepts the pod and also implements Filter, its PreFilter evaluation is
        // counted later, when its filter is compiled.
        if result.is_err() || (plugin.as_filter().is_none() && result != Ok(FeasibleNodes::All)) {
            observer.evaluated(CycleExtensionPoint::PreFilter, index, 1);
        }

        let feasible = result.map_err(|status| (plugin.name(), status))?;
        if let FeasibleNodes::Only(nodes) = feasible {
            decision.narrowed_by.push(plugin.name());
            candidates = Some(match candidates {
                Some(before) => before.into_iter().filter(|node| nodes.contains(node)).collect(),
                None => nodes,
            });
        }
    }
    Ok(candidates)
}

/// Selects the node with the highest total score, breaking ties uniformly at random.
fn select_host(cycle: &Cycle<'_>, rng: &mut Rng, decision: &mut Decision) {
    let best = decision.totals.iter().copied().max().unwrap_or_default();
    let ties = decision.totals.iter().filter(|total| **total == best).count();
    let pick = if ties > 1 { rng.usize(..ties) } else { 0 };
    let mut winners = decision.feasible.iter().zip(&decision.totals).filter(|(_, total)| **total == best);
    if let Some(info) = winners.nth(pick).and_then(|(node, _)| cycle.snapshot.view(*node).info()) {
        decision.outcome = Outcome::Node(info.name.clone());
    }
}

/// The second phase if no node is feasible: runs the PostFilter extension point.
pub fn run_post_filter<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    reuse: Option<&mut EquivalenceCache>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) {
    let work = |observer: &mut ObserverHandle<'_, O>| {
        run_post_filter_plugins(cycle, profile, reuse, decision, observer)
    };
    observer
        .run_point(CycleExtensionPoint::PostFilter, work, |found| (!found).then_some(Code::Unschedulable));
}

/// Whether a PreFilter plugin before `index` rejected the pod, so that the plugin at `index` never ran.
fn is_rejected_before(profile: &Profile, index: usize, decision: &Decision) -> bool {
    let before = &profile.plugins[..index];
    decision.refused_pod.as_ref().is_some_and(|(name, _)| before.iter().any(|e| e.plugin.name() == *name))
}

/// Runs the PostFilter plugins in order, and returns whether one found a preemption.
fn run_post_filter_plugins<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    mut reuse: Option<&mut EquivalenceCache>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> bool {
    for (index, plugin) in profile.plugins.iter().map(|enabled| &enabled.plugin).enumerate() {
        let Some(post_filter) = plugin.as_post_filter() else { continue };
        if plugin.as_pre_filter().is_some() && is_rejected_before(profile, index, decision) {
            // Upstream's PostFilter plugin fails with `not found` if its PreFilter never ran and left no
            // cycle state. That error ends PostFilter.
            decision.post_filter = vec!["not found".into()];
            return false;
        }

        let refused = &decision.refused;
        let run_plugin = || match reuse.as_deref_mut().and_then(|reuse| reuse.memo(index)) {
            Some(memo) => post_filter.post_filter_again(cycle, profile, refused, memo),
            None => post_filter.post_filter(cycle, profile, refused),
        };
        let resolved = |outcome: &PostFilterOutcome| matches!(outcome, PostFilterOutcome::Resolved(_));
        let verdict = |outcome: &PostFilterOutcome| (!resolved(outcome)).then_some(Code::Unschedulable);
        match observer.run_plugin(CycleExtensionPoint::PostFilter, plugin.name(), run_plugin, verdict) {
            PostFilterOutcome::Resolved(preemption) => {
                decision.preemption = Some(preemption);
                decision.gives_up_nomination = false;
                // On success, the reasons of the earlier PostFilter plugins are not reported.
                decision.post_filter.clear();
                return true;
            }
            PostFilterOutcome::Unresolved(reasons) => {
                decision.post_filter.extend(reasons);
                decision.gives_up_nomination = true;
            }
            PostFilterOutcome::Ineligible(reasons) => decision.post_filter.extend(reasons),
            PostFilterOutcome::Deallocate { claim, reasons } => {
                decision.post_filter.extend(reasons);
                decision.deallocation = Some(claim);
            }
        }
    }
    false
}
