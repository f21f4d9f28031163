//! A scheduling cycle with extenders, which are called between the filter, score and preemption phases.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde_json::value::RawValue;

use super::core::SchedulingCycleInputs;
use crate::PodInfo;
use crate::extender::{Extender, ExtenderNode, NodePreemptionVictims};
use crate::framework::{Code, NodeStatus, Preemption, Status};
use crate::internal::{ObserverHandle, find_feasible_nodes, run_post_filter, score_and_select};
use crate::schedule::{FailedAt, Outcome, PluginScores};
use crate::snapshot::{NodeId, Snapshot};
use crate::{Decision, Error};

/// The plugin name under which all extenders appear in scheduling results, metrics and the queue.
const NAME: &str = "Extender";

/// The raw JSON of Node objects, by node name.
pub(super) type NodeJsonByName = HashMap<Arc<str>, Box<RawValue>>;

/// The extenders interested in one pod, and the Node objects for extenders that are not `nodeCacheCapable`.
pub(super) struct ExtenderCycle<'a> {
    extenders: Vec<&'a Extender>,
    pod: Box<RawValue>,
    nodes: &'a NodeJsonByName,
}

impl<'a> ExtenderCycle<'a> {
    /// Selects the extenders that are interested in the pod; returns `None` if there are none.
    pub(super) fn new(
        extenders: &'a [Extender],
        pod: &PodInfo,
        nodes: &'a NodeJsonByName,
    ) -> Option<Result<Self, Error>> {
        let interested: Vec<_> =
            extenders.iter().filter(|extender| extender.config().is_interested_in(pod)).collect();
        if interested.is_empty() {
            return None;
        }
        Some(raw_pod(pod).map(|pod| Self { extenders: interested, pod, nodes }))
    }

    /// Runs the pod's scheduling cycle, calling the extenders between its phases.
    pub(super) async fn decide(&self, stage: SchedulingCycleInputs<'_>) -> Decision {
        let SchedulingCycleInputs { cycle, profile, reuse, rng, mut timer } = stage;
        let observer = &mut ObserverHandle::new(&mut timer);
        let mut decision = find_feasible_nodes(&cycle, profile, rng, Some(&mut *reuse), observer);
        if let Err(error) = self.filter(cycle.snapshot, &mut decision).await {
            return extender_failure(decision, &error);
        }
        if !decision.feasible.is_empty() {
            let extender_scores = self.prioritize(cycle.snapshot, &decision.feasible).await;
            score_and_select(&cycle, profile, rng, Some(reuse), extender_scores, &mut decision, observer);
        } else if decision.needs_post_filter() {
            run_post_filter(&cycle, profile, Some(reuse), &mut decision, observer);
            if decision.preemption.is_some() && self.supports_preemption() {
                let mut plugins =
                    profile.plugins.iter().filter_map(|enabled| enabled.plugin.as_post_filter());
                let candidates = plugins.find_map(|plugin| {
                    Some(plugin.ways_out(&cycle, profile, &decision.refused))
                        .filter(|candidates| !candidates.is_empty())
                });
                match self.preempt(cycle.snapshot, candidates.unwrap_or_default()).await {
                    Ok(None) => {
                        decision.preemption = None;
                        decision.post_filter.push("preemption: no candidate node for preemption".into());
                    }
                    Ok(candidate) => decision.preemption = candidate,
                    Err(error) => return extender_failure(decision, &error),
                }
            }
        }
        decision
    }

    fn supports_preemption(&self) -> bool {
        self.extenders.iter().any(|extender| !extender.config().preempt_verb.is_empty())
    }

    fn extender_nodes<'b>(&'b self, snapshot: &'b Snapshot, nodes: &[NodeId]) -> Vec<ExtenderNode<'b>> {
        let extender_node = |node: &NodeId| {
            let name = snapshot.view(*node).name();
            ExtenderNode { name, object: self.nodes.get(name).map(|text| &**text) }
        };
        nodes.iter().map(extender_node).collect()
    }

    /// Runs each extender's filter on the nodes that passed the previous extenders.
    async fn filter(&self, snapshot: &Snapshot, decision: &mut Decision) -> Result<(), Error> {
        for extender in &self.extenders {
            if extender.config().filter_verb.is_empty() || decision.feasible.is_empty() {
                continue;
            }
            let response =
                extender.filter(&self.pod, &self.extender_nodes(snapshot, &decision.feasible)).await;
            let Some(filtered) = skip_if_ignorable(extender, response)? else { continue };
            let message_for = |names: &BTreeMap<String, String>, node: NodeId| {
                names.get(snapshot.view(node).name()).cloned()
            };
            for node in std::mem::take(&mut decision.feasible) {
                if filtered.feasible.iter().any(|name| name == snapshot.view(node).name()) {
                    decision.feasible.push(node);
                    continue;
                }
                let unresolvable = message_for(&filtered.unresolvable, node);
                let code = if unresolvable.is_some() { Code::Unresolvable } else { Code::Unschedulable };
                let reason = unresolvable.or_else(|| message_for(&filtered.failed, node)).unwrap_or_default();
                let status = Status::new(code, reason);
                decision.refused.push(NodeStatus { node, plugin: NAME, status });
            }
        }
        Ok(())
    }

    /// Collects the extenders' scores. As in upstream, an extender that fails contributes no scores.
    async fn prioritize(&self, snapshot: &Snapshot, feasible: &[NodeId]) -> Vec<PluginScores> {
        let mut all = Vec::new();
        if feasible.len() < 2 {
            return all;
        }
        let nodes = self.extender_nodes(snapshot, feasible);
        for extender in self.extenders.iter().filter(|e| !e.config().prioritize_verb.is_empty()) {
            let scores = match extender.prioritize(&self.pod, &nodes).await {
                Ok(scores) => scores,
                Err(error) => {
                    tracing::debug!(%error, "extender prioritize call failed, ignoring its scores");
                    continue;
                }
            };
            let raw: Vec<_> =
                nodes.iter().map(|offer| scores.get(offer.name).copied().unwrap_or_default()).collect();
            let weighted = raw.iter().map(|score| score * extender.score_multiplier()).collect();
            all.push(PluginScores { plugin: NAME, weight: extender.config().weight, raw, weighted });
        }
        all
    }

    /// Passes the preemption candidates through each extender in turn, and returns the best remaining one.
    async fn preempt(
        &self,
        snapshot: &Snapshot,
        mut candidates: Vec<Preemption>,
    ) -> Result<Option<Preemption>, Error> {
        for extender in self.extenders.iter().filter(|e| !e.config().preempt_verb.is_empty()) {
            if candidates.is_empty() {
                break;
            }
            let raw_pods = candidates
                .iter()
                .flat_map(|candidate| &candidate.victims)
                .filter_map(|key| snapshot.pod(key));
            let needs_objects = !extender.config().node_cache_capable;
            let raw_pods: BTreeMap<_, _> = raw_pods
                .filter(|_| needs_objects)
                .map(|pod| Ok((Arc::clone(&pod.key), raw_pod(pod)?)))
                .collect::<Result<_, Error>>()?;
            let node_victims: Vec<_> =
                candidates.iter().map(|candidate| victims(snapshot, candidate, &raw_pods)).collect();
            let response = extender.preempt(&self.pod, &node_victims).await;
            let Some(accepted) = skip_if_ignorable(extender, response)? else { continue };
            candidates.retain_mut(|candidate| match accepted.get(snapshot.view(candidate.node).name()) {
                Some(uids) => {
                    let pods = snapshot.view(candidate.node).pods().iter();
                    let pods = pods.filter(|pod| uids.iter().any(|uid| *pod.uid == **uid));
                    candidate.victims = pods.map(|pod| Arc::clone(&pod.key)).collect();
                    !candidate.victims.is_empty()
                }
                None => false,
            });
        }
        // Preemption candidates are sorted by cost, and `min_by_key` returns the first on a tie.
        Ok(candidates.into_iter().min_by_key(|candidate| candidate.violations))
    }
}

fn victims<'a>(
    snapshot: &'a Snapshot,
    candidate: &'a Preemption,
    raw_pods: &'a BTreeMap<Arc<str>, Box<RawValue>>,
) -> NodePreemptionVictims<'a> {
    let pods = candidate.victims.iter().filter_map(|key| snapshot.pod(key));
    NodePreemptionVictims {
        node: snapshot.view(candidate.node).name(),
        pods: pods.map(|pod| (&*pod.uid, raw_pods.get(&pod.key).map(|text| &**text))).collect(),
        violations: candidate.violations,
    }
}

fn raw_pod(pod: &PodInfo) -> Result<Box<RawValue>, Error> {
    kube_ctrl_json::to_string(&pod.to_object())
        .and_then(RawValue::from_string)
        .map_err(|error| Error::Decode(Box::new(error)))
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

/// Marks the scheduling cycle as failed because of an error from a non-ignorable extender.
pub(super) fn extender_failure(decision: Decision, error: &Error) -> Decision {
    let status = Status::error(error.to_string());
    Decision { outcome: Outcome::Failed { stage: FailedAt::Extender, plugin: NAME, status }, ..decision }
}
