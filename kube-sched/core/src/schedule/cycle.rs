//! The phases of a scheduling cycle.
//!
//! 1. [`find_feasible_nodes`] runs PreFilter once, and then Filter on each candidate node until it has found enough.
//! 2. If a node is feasible, [`score_and_select`] ranks the feasible nodes and picks the best.
//! 3. If none is, [`run_post_filter`] looks for a way to make room, typically by preemption.
//!
//! Each phase adds its results to one [`Decision`]. The phases are separate functions, so that the driver can call
//! extenders between them while the cycle itself does no I/O.

use std::sync::Arc;

use fastrand::Rng;

use super::filters::{CompiledFilters, PluginRejection, rejection_code, status_code};
use super::score::{add_to_totals, score_nodes};
use super::search::FeasibleNodeFinder;
use super::{Decision, EquivalenceCache, FailedAt, Outcome, PluginScores};
use crate::framework::plugin::NO_EXTENSION_POINT;
use crate::framework::{
    Code, Cycle, CycleExtensionPoint, EnabledPlugin, FeasibleNodes, Observer, ObserverHandle,
    PostFilterOutcome, Profile, Status,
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
    if let Some(decision) = run_pre_enqueue(snapshot, pod, profile) {
        return decision;
    }
    decide(snapshot, pod, profile, rng, None, &mut ObserverHandle::new(&mut ()))
}

/// Applies every filter of `profile` to one node.
///
/// # Errors
/// Returns the status of the first Filter plugin that rejects the node.
pub fn check_node(snapshot: &Snapshot, pod: &PodInfo, profile: &Profile, node: NodeId) -> Result<(), Status> {
    let mut no_observer = ();
    let observer = &mut ObserverHandle::new(&mut no_observer);

    let mut filters = CompiledFilters::compile(&Cycle { snapshot, pod }, profile, observer);
    filters.check(snapshot.view(node), observer).map_err(|(_plugin, status)| status)
}

/// Checks the profile's plugins and runs PreEnqueue, for a caller without a validated configuration and a scheduling
/// queue. Returns the decision if the cycle must not begin.
pub(super) fn run_pre_enqueue(snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) -> Option<Decision> {
    if let Some(plugin) = profile.plugin_without_extension_point() {
        let message = format!("plugin {plugin:?} {NO_EXTENSION_POINT}");
        return Some(Decision::invalid_profile(snapshot.node_count(), plugin, message));
    }

    match profile.run_pre_enqueue(pod, &snapshot.gate_view()) {
        Ok(()) => None,
        Err(rejection) => {
            Some(Decision { refused_pod: Some(rejection), ..Decision::new(snapshot.node_count()) })
        }
    }
}

/// Runs all phases of the cycle for a pod that has passed PreEnqueue.
pub(super) fn decide<O: Observer + ?Sized>(
    snapshot: &Snapshot,
    pod: &PodInfo,
    profile: &Profile,
    rng: &mut Rng,
    mut cache: Option<&mut EquivalenceCache>,
    observer: &mut ObserverHandle<'_, O>,
) -> Decision {
    let cycle = Cycle { snapshot, pod };
    let mut decision = find_feasible_nodes(&cycle, profile, rng, cache.as_deref_mut(), observer);

    if decision.needs_post_filter() {
        run_post_filter(&cycle, profile, cache, &mut decision, observer);
    } else if !decision.feasible.is_empty() {
        score_and_select(&cycle, profile, rng, cache, Vec::new(), &mut decision, observer);
    }
    decision
}

/// The first phase: runs PreFilter and Filter to find the feasible nodes.
pub fn find_feasible_nodes<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    rng: &mut Rng,
    mut cache: Option<&mut EquivalenceCache>,
    observer: &mut ObserverHandle<'_, O>,
) -> Decision {
    let total_nodes = cycle.snapshot.node_count();
    let mut decision = match &mut cache {
        Some(cache) => cache.new_decision(total_nodes),
        None => Decision::new(total_nodes),
    };
    if total_nodes == 0 {
        return decision;
    }

    // The work for a pod's terms grows with the square of their number, and all other pods would wait for it.
    if cycle.pod.terms().is_some_and(|terms| terms.is_over_limit) {
        let reason =
            format!("the pod has more than {MAX_TERMS} pod affinity terms and topology spread constraints");
        decision.record_pre_filter_failure(TERM_LIMIT_PLUGIN, Status::unresolvable(reason));
        return decision;
    }

    observer.point_begins(CycleExtensionPoint::PreFilter);
    let candidates = match run_pre_filter_plugins(cycle, profile, &mut decision, observer) {
        Ok(candidates) => candidates,
        Err((plugin, status)) => {
            observer.point_ends(CycleExtensionPoint::PreFilter, Some(status.code));
            decision.record_pre_filter_failure(plugin, status);
            return decision;
        }
    };
    // Compiling the filters counts as PreFilter, because that is where upstream's plugins compute their cycle state.
    let filters = CompiledFilters::compile(cycle, profile, observer);
    filters.report_pre_filter_evaluations(observer);
    observer.point_ends(CycleExtensionPoint::PreFilter, None);

    observer.point_begins(CycleExtensionPoint::Filter);
    let mut finder = FeasibleNodeFinder::new(cycle, profile, filters, cache);
    let result = finder.search(candidates.as_deref(), rng, &mut decision, observer);
    finder.report_filter_evaluations(observer);
    observer.point_ends(CycleExtensionPoint::Filter, rejection_code(&result));

    // A plugin's error fails the whole cycle, so the nodes that were found before it must not be scored.
    if let Err((plugin, status)) = result {
        decision.outcome = Outcome::Failed { stage: FailedAt::Filter, plugin, status };
        decision.feasible.clear();
    }
    decision
}

/// Runs the PreFilter plugins, and returns the nodes that all of them leave as candidates; `None` means all nodes.
fn run_pre_filter_plugins<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> Result<Option<Vec<NodeId>>, PluginRejection> {
    let mut candidates: Option<Vec<NodeId>> = None;

    for (index, EnabledPlugin { plugin, .. }) in profile.plugins.iter().enumerate() {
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

        match result {
            Ok(FeasibleNodes::All) => {}
            Ok(FeasibleNodes::Only(nodes)) => {
                decision.narrowed_by.push(plugin.name());
                match &mut candidates {
                    Some(candidates) => candidates.retain(|node| nodes.contains(node)),
                    None => candidates = Some(nodes),
                }
            }
            Err(status) => return Err((plugin.name(), status)),
        }
    }
    Ok(candidates)
}

/// The second phase if any node is feasible: scores the nodes and selects the best.
///
/// `extender_scores` are in the order of the feasible nodes, and are added to the scores of the plugins.
pub fn score_and_select<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    rng: &mut Rng,
    cache: Option<&mut EquivalenceCache>,
    extender_scores: Vec<PluginScores>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) {
    if let Err((plugin, status)) = score_nodes(cycle, profile, cache, decision, observer) {
        decision.outcome = Outcome::Failed { stage: FailedAt::Score, plugin, status };
        decision.totals.clear();
        return;
    }

    for scores in extender_scores {
        add_to_totals(&mut decision.totals, &scores);
        decision.scores.push(scores);
    }
    select_host(cycle, rng, decision);
}

/// Selects the node with the highest total score, breaking ties uniformly at random.
fn select_host(cycle: &Cycle<'_>, rng: &mut Rng, decision: &mut Decision) {
    let best = decision.totals.iter().copied().max().unwrap_or_default();
    let ties = decision.totals.iter().filter(|total| **total == best).count();
    let pick = if ties > 1 { rng.usize(..ties) } else { 0 };

    let mut best_nodes = decision.feasible.iter().zip(&decision.totals).filter(|(_, total)| **total == best);
    if let Some((node, _)) = best_nodes.nth(pick)
        && let Some(info) = cycle.snapshot.view(*node).info()
    {
        decision.outcome = Outcome::Node(Arc::clone(&info.name));
    }
}

/// The second phase if no node is feasible: runs the PostFilter extension point.
pub fn run_post_filter<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    cache: Option<&mut EquivalenceCache>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) {
    observer.point_begins(CycleExtensionPoint::PostFilter);
    let is_resolved = run_post_filter_plugins(cycle, profile, cache, decision, observer);
    let verdict = if is_resolved { None } else { Some(Code::Unschedulable) };
    observer.point_ends(CycleExtensionPoint::PostFilter, verdict);
}

/// Runs the PostFilter plugins in order until one finds a preemption, and returns whether one did.
fn run_post_filter_plugins<O: Observer + ?Sized>(
    cycle: &Cycle<'_>,
    profile: &Profile,
    mut cache: Option<&mut EquivalenceCache>,
    decision: &mut Decision,
    observer: &mut ObserverHandle<'_, O>,
) -> bool {
    for (index, EnabledPlugin { plugin, .. }) in profile.plugins.iter().enumerate() {
        let Some(post_filter) = plugin.as_post_filter() else { continue };

        // Upstream's PostFilter plugin fails with `not found` if its PreFilter never ran and left no
        // cycle state. That error ends PostFilter.
        if plugin.as_pre_filter().is_some() && is_rejected_before(profile, index, decision) {
            decision.post_filter = vec!["not found".into()];
            return false;
        }

        let plugin_cache = cache.as_deref_mut().and_then(|cache| cache.plugin_cache(index));
        let outcome = observer.run_plugin(
            CycleExtensionPoint::PostFilter,
            plugin.name(),
            || match plugin_cache {
                Some(cached) => post_filter.post_filter_again(cycle, profile, &decision.refused, cached),
                None => post_filter.post_filter(cycle, profile, &decision.refused),
            },
            post_filter_code,
        );

        match outcome {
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

/// Whether a PreFilter plugin before `index` rejected the pod, so that the plugin at `index` never ran.
fn is_rejected_before(profile: &Profile, index: usize, decision: &Decision) -> bool {
    let Some((rejecting_plugin, _)) = &decision.refused_pod else { return false };
    profile.plugins[..index].iter().any(|earlier| earlier.plugin.name() == *rejecting_plugin)
}

/// Returns the status code of a PostFilter plugin for metrics; `None` on success.
fn post_filter_code(outcome: &PostFilterOutcome) -> Option<Code> {
    match outcome {
        PostFilterOutcome::Resolved(_) => None,
        PostFilterOutcome::Unresolved(_)
        | PostFilterOutcome::Ineligible(_)
        | PostFilterOutcome::Deallocate { .. } => Some(Code::Unschedulable),
    }
}
