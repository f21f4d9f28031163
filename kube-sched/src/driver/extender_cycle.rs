//! A scheduling cycle with extenders, which are called between the filter, score and preemption phases.
//!
//! The plugins run first in each phase. The extenders then narrow down the feasible nodes, add their scores, or choose
//! among the preemption candidates.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde_json::value::RawValue;

use super::core::SchedulingCycleInputs;
use crate::extender::{Extender, ExtenderNode, ExtenderVictim, FilteredNodes, NodePreemptionVictims};
use crate::framework::{Cycle, NodeStatus, Preemption, Profile, Status};
use crate::internal::{ObserverHandle, find_feasible_nodes, run_post_filter, score_and_select};
use crate::schedule::{FailedAt, Outcome, PluginScores};
use crate::snapshot::{NodeId, Snapshot};
use crate::{Decision, Error, PodInfo};

/// The plugin name under which all extenders appear in scheduling results, metrics and the queue.
const NAME: &str = "Extender";

/// The raw JSON of Node objects, by node name.
pub(super) type NodeJsonByName = HashMap<Arc<str>, Box<RawValue>>;

/// The raw JSON of Pod objects, by pod key.
type PodJsonByKey = BTreeMap<Arc<str>, Box<RawValue>>;

/// The extenders interested in one pod, and the Node objects for extenders that are not `nodeCacheCapable`.
pub(super) struct ExtenderCycle<'a> {
    extenders: Vec<&'a Extender>,
    /// The pod, encoded once for all calls.
    pod: Box<RawValue>,
    nodes: &'a NodeJsonByName,
}

impl<'a> ExtenderCycle<'a> {
    /// Selects the extenders that are interested in the pod; returns `None` if there are none. Fails if the pod cannot
    /// be encoded.
    pub(super) fn new(
        extenders: &'a [Extender],
        pod: &PodInfo,
        nodes: &'a NodeJsonByName,
    ) -> Result<Option<Self>, Error> {
        let interested: Vec<_> =
            extenders.iter().filter(|extender| extender.config().is_interested_in(pod)).collect();
        if interested.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self { extenders: interested, pod: encode_pod(pod)?, nodes }))
    }

    /// Runs the pod's scheduling cycle, calling the extenders between its phases.
    pub(super) async fn decide(&self, inputs: SchedulingCycleInputs<'_>) -> Decision {
        let SchedulingCycleInputs { cycle, profile, cache, rng, mut timer } = inputs;
        let observer = &mut ObserverHandle::new(&mut timer);

        let mut decision = find_feasible_nodes(&cycle, profile, rng, Some(&mut *cache), observer);
        if let Err(error) = self.filter(cycle.snapshot, &mut decision).await {
            return extender_failure(decision, &error);
        }

        if !decision.feasible.is_empty() {
            let extender_scores = self.prioritize(cycle.snapshot, &decision.feasible).await;
            score_and_select(&cycle, profile, rng, Some(cache), extender_scores, &mut decision, observer);
            return decision;
        }

        if decision.needs_post_filter() {
            run_post_filter(&cycle, profile, Some(cache), &mut decision, observer);
        }
        if decision.preemption.is_none() || !self.supports_preemption() {
            return decision;
        }

        // An extender may refuse the node that PostFilter chose, so it gets to see all candidates.
        let candidates = preemption_candidates(&cycle, profile, &decision.refused);
        match self.preempt(cycle.snapshot, candidates).await {
            Ok(Some(preemption)) => decision.preemption = Some(preemption),
            Ok(None) => {
                decision.preemption = None;
                decision.post_filter.push("preemption: no candidate node for preemption".into());
            }
            Err(error) => return extender_failure(decision, &error),
        }
        decision
    }

    fn supports_preemption(&self) -> bool {
        self.extenders.iter().any(|extender| !extender.config().preempt_verb.is_empty())
    }

    fn extender_nodes<'b>(&'b self, snapshot: &'b Snapshot, nodes: &[NodeId]) -> Vec<ExtenderNode<'b>> {
        let names = nodes.iter().map(|node| snapshot.view(*node).name());
        names.map(|name| ExtenderNode { name, object: self.nodes.get(name).map(|raw| &**raw) }).collect()
    }

    /// Runs each extender's filter on the nodes that passed the previous extenders.
    async fn filter(&self, snapshot: &Snapshot, decision: &mut Decision) -> Result<(), Error> {
        for extender in &self.extenders {
            if extender.config().filter_verb.is_empty() || decision.feasible.is_empty() {
                continue;
            }

            let nodes = self.extender_nodes(snapshot, &decision.feasible);
            let response = extender.filter(&self.pod, &nodes).await;
            let Some(filtered) = skip_if_ignorable(extender, response)? else { continue };

            for node in std::mem::take(&mut decision.feasible) {
                match node_verdict(&filtered, snapshot.view(node).name()) {
                    Ok(()) => decision.feasible.push(node),
                    Err(status) => decision.refused.push(NodeStatus { node, plugin: NAME, status }),
                }
            }
        }
        Ok(())
    }

    /// Collects the extenders' scores. As in upstream, an extender that fails contributes no scores.
    async fn prioritize(&self, snapshot: &Snapshot, feasible: &[NodeId]) -> Vec<PluginScores> {
        // A single feasible node wins whatever its score.
        if feasible.len() < 2 {
            return Vec::new();
        }

        let nodes = self.extender_nodes(snapshot, feasible);
        let mut all_scores = Vec::new();
        for extender in &self.extenders {
            if extender.config().prioritize_verb.is_empty() {
                continue;
            }
            let scores = match extender.prioritize(&self.pod, &nodes).await {
                Ok(scores) => scores,
                Err(error) => {
                    tracing::debug!(%error, "extender prioritize call failed, ignoring its scores");
                    continue;
                }
            };

            let raw: Vec<_> = nodes.iter().map(|node| scores.get(node.name).copied().unwrap_or(0)).collect();
            let weighted = raw.iter().map(|score| score * extender.score_multiplier()).collect();
            all_scores.push(PluginScores { plugin: NAME, weight: extender.config().weight, raw, weighted });
        }
        all_scores
    }

    /// Passes the preemption candidates through each extender in turn, and returns the best remaining one.
    async fn preempt(
        &self,
        snapshot: &Snapshot,
        mut candidates: Vec<Preemption>,
    ) -> Result<Option<Preemption>, Error> {
        for extender in &self.extenders {
            if extender.config().preempt_verb.is_empty() || candidates.is_empty() {
                continue;
            }

            // An extender with a cache of its own gets only the victims' UIDs.
            let raw_pods = if extender.config().node_cache_capable {
                PodJsonByKey::new()
            } else {
                encode_victims(snapshot, &candidates)?
            };
            let request: Vec<_> =
                candidates.iter().map(|candidate| node_victims(snapshot, candidate, &raw_pods)).collect();

            let response = extender.preempt(&self.pod, &request).await;
            if let Some(accepted) = skip_if_ignorable(extender, response)? {
                candidates = accepted_candidates(snapshot, candidates, &accepted);
            }
        }

        // Preemption candidates are sorted by cost, and `min_by_key` returns the first on a tie.
        Ok(candidates.into_iter().min_by_key(|candidate| candidate.violations))
    }
}

/// Marks the scheduling cycle as failed because of an error from a non-ignorable extender.
pub(super) fn extender_failure(decision: Decision, error: &Error) -> Decision {
    let status = Status::error(error.to_string());
    Decision { outcome: Outcome::Failed { stage: FailedAt::Extender, plugin: NAME, status }, ..decision }
}

/// Turns an ignorable extender's error into `None`.
fn skip_if_ignorable<T>(extender: &Extender, response: Result<T, Error>) -> Result<Option<T>, Error> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(error) if extender.config().ignorable => {
            tracing::info!(%error, "extender call failed, skipping ignorable extender");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Returns whether a node has passed an extender's filter. One that the response omits fails with an empty reason.
fn node_verdict(filtered: &FilteredNodes, node: &str) -> Result<(), Status> {
    if filtered.feasible.iter().any(|name| name == node) {
        return Ok(());
    }
    if let Some(reason) = filtered.unresolvable.get(node) {
        return Err(Status::unresolvable(reason.clone()));
    }
    Err(Status::unschedulable(filtered.failed.get(node).cloned().unwrap_or_default()))
}

/// Returns the preemption candidates of the first PostFilter plugin that has any, best first.
fn preemption_candidates(cycle: &Cycle<'_>, profile: &Profile, refused: &[NodeStatus]) -> Vec<Preemption> {
    for enabled in &profile.plugins {
        let Some(post_filter) = enabled.plugin.as_post_filter() else { continue };
        let candidates = post_filter.ways_out(cycle, profile, refused);
        if !candidates.is_empty() {
            return candidates;
        }
    }
    Vec::new()
}

/// Keeps the candidates whose nodes an extender has accepted, with the victims that it names by UID.
fn accepted_candidates(
    snapshot: &Snapshot,
    candidates: Vec<Preemption>,
    uids_by_node: &BTreeMap<String, Vec<String>>,
) -> Vec<Preemption> {
    let mut accepted = Vec::new();
    for candidate in candidates {
        let node = snapshot.view(candidate.node);
        let Some(uids) = uids_by_node.get(node.name()) else { continue };

        // The extender may add victims as well as spare some, so they are looked up among all pods of the node.
        let pods = node.pods().iter().filter(|pod| uids.iter().any(|uid| *pod.uid == **uid));
        let victims: Vec<_> = pods.map(|pod| Arc::clone(&pod.key)).collect();
        if !victims.is_empty() {
            accepted.push(Preemption { victims, ..candidate });
        }
    }
    accepted
}

/// Describes a candidate for an extender. Its victims have their objects if `raw_pods` has them.
fn node_victims<'a>(
    snapshot: &'a Snapshot,
    candidate: &'a Preemption,
    raw_pods: &'a PodJsonByKey,
) -> NodePreemptionVictims<'a> {
    let pods = candidate
        .victims
        .iter()
        .filter_map(|key| snapshot.pod(key))
        .map(|pod| ExtenderVictim { uid: &pod.uid, object: raw_pods.get(&pod.key).map(|raw| &**raw) })
        .collect();
    NodePreemptionVictims {
        node: snapshot.view(candidate.node).name(),
        pods,
        violations: candidate.violations,
    }
}

fn encode_victims(snapshot: &Snapshot, candidates: &[Preemption]) -> Result<PodJsonByKey, Error> {
    let mut raw_pods = PodJsonByKey::new();
    for key in candidates.iter().flat_map(|candidate| &candidate.victims) {
        if let Some(pod) = snapshot.pod(key) {
            raw_pods.insert(Arc::clone(&pod.key), encode_pod(pod)?);
        }
    }
    Ok(raw_pods)
}

fn encode_pod(pod: &PodInfo) -> Result<Box<RawValue>, Error> {
    kube_ctrl_json::to_string(&pod.to_object())
        .and_then(RawValue::from_string)
        .map_err(|error| Error::Decode(Box::new(error)))
}
