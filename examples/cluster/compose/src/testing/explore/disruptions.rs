//! Counts what disturbs a workload even if it recovers: rollouts, pod deletions and the runs of Jobs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::State;
use super::fields::IgnoreRules;
use super::lifecycle::without_orphans;
use super::snapshot::{Difference, normalize_key};
use super::state::{ObjectKey, StepMark, Transition, uid};
use crate::testing::readiness::is_ready;

const PODS: &str = "pods";
const JOBS: &str = "jobs.batch";

/// The disruptions of one run.
#[derive(Debug, Default)]
pub(super) struct Disruptions {
    counts: BTreeMap<Disruption, Count>,
    /// The fewest ready pods that a deletion left.
    fewest_ready: BTreeMap<WorkloadInStep, usize>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Disruption {
    kind: DisruptionKind,
    /// The normalized object. The pods of one workload are one object.
    object: ObjectKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DisruptionKind {
    PodDeletion,
    Rollout,
    JobRun,
}

impl DisruptionKind {
    /// Returns the word by which a report counts this kind.
    fn plural(self) -> &'static str {
        match self {
            Self::PodDeletion => "deletions",
            Self::Rollout => "rollouts",
            Self::JobRun => "runs",
        }
    }
}

/// The pods of a workload during one step of the scenario.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WorkloadInStep {
    pods: ObjectKey,
    step: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    all: usize,
    /// The deletions of pods that had finished, or were surplus and never ran. Timing decides whether a deletion
    /// is one of them, so those of the clean run still count.
    harmless: usize,
}

impl Disruptions {
    pub(super) fn new(state: &State, rules: &IgnoreRules) -> Self {
        let changed = state.changed.iter().map(String::as_str);
        let resources: BTreeSet<_> = changed.filter(|resource| !rules.ignores_resource(resource)).collect();
        let transitions = without_orphans(state.transitions(&resources));

        let mut disruptions = Self::default();
        let mut pods = Vec::new();
        for transition in &transitions {
            if transition.key.resource == PODS {
                pods.push(transition);
            } else {
                disruptions.record_workload(state, transition, rules);
            }
        }

        disruptions.record_pods(state, &pods);
        disruptions
    }

    /// Returns the events that `actual` has more often. Objects that the clean run lacks may have random names,
    /// and are left out.
    pub(super) fn excess(&self, clean: &State, actual: &Self) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (disruption, count) in &actual.counts {
            let expected = match self.counts.get(disruption) {
                Some(clean_count) => clean_count.all,
                None if clean.value(&disruption.object).is_some() => 0,
                None => continue,
            };

            if count.all - count.harmless > expected {
                let object = disruption.object.clone();
                let event = disruption.kind.plural();
                differences.push(Difference::Count { object, event, expected, actual: count.all });
            }
        }
        differences
    }

    /// Returns the workloads of which `actual` took more pods down at once during the same step.
    pub(super) fn shortages(&self, actual: &Self) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (key, &ready) in &actual.fewest_ready {
            if let Some(&expected) = self.fewest_ready.get(key)
                && ready < expected
            {
                differences.push(Difference::Unavailable { pods: key.pods.clone(), expected, actual: ready });
            }
        }
        differences
    }

    /// Returns a count, which starts at zero. Even a zero matters: it tells `excess` that the run has the object.
    fn count(&mut self, kind: DisruptionKind, object: ObjectKey) -> &mut Count {
        self.counts.entry(Disruption { kind, object }).or_default()
    }

    /// Counts the run of a Job, or the rollout of any other object that has a pod template.
    fn record_workload(&mut self, state: &State, transition: &Transition<'_>, rules: &IgnoreRules) {
        let Some(new) = transition.new.filter(|new| new["spec"]["template"].is_object()) else { return };
        let key = normalize_key(transition.key, &state.generated);

        if key.resource == JOBS {
            let runs = self.count(DisruptionKind::JobRun, key);
            if transition.old.is_none() {
                runs.all += 1;
            }
        } else if !rules.ignores_field(&key.resource, "spec.template") {
            let rollouts = self.count(DisruptionKind::Rollout, key);
            if transition.old.is_some_and(|old| is_rollout(old, new)) {
                rollouts.all += 1;
            }
        }
    }

    fn record_pods(&mut self, state: &State, transitions: &[&Transition<'_>]) {
        // The transitions are replayed, to know which other pods were ready at each deletion.
        let mut pods = initial_pods(state, transitions);
        for (key, pod) in &pods {
            self.count(DisruptionKind::PodDeletion, workload(state, key, pod));
        }

        for (index, transition) in transitions.iter().enumerate() {
            set_pod(&mut pods, transition.key, transition.new);
            let Some(pod) = transition.old.or(transition.new) else { continue };
            let key = workload(state, transition.key, pod);
            let count = self.count(DisruptionKind::PodDeletion, key.clone());
            if !starts_deletion(transition) {
                continue;
            }

            count.all += 1;
            if has_finished(pod) || is_surplus(state, transitions, index) {
                count.harmless += 1;
            }

            // The pods that go in a step that deletes are the scenario's choice.
            if is_ready(pod) && !transition.step.is_deletion {
                let siblings = pods.iter().filter(|(name, pod)| workload(state, name, pod) == key);
                let ready = siblings.filter(|(_, pod)| is_ready(pod)).count();
                let in_step = WorkloadInStep { pods: key, step: transition.step.number };
                let fewest = self.fewest_ready.entry(in_step).or_insert(ready);
                *fewest = ready.min(*fewest);
            }
        }
    }
}

/// Whether an update restarts a workload's pods. Any change of the template does, even of a list's order.
pub(super) fn is_rollout(old: &Value, new: &Value) -> bool {
    old["spec"]["template"] != new["spec"]["template"]
}

/// Returns the pods as they were before the transitions.
fn initial_pods<'a>(state: &'a State, transitions: &[&Transition<'a>]) -> BTreeMap<&'a ObjectKey, &'a Value> {
    let mut pods: BTreeMap<_, _> = state.entries(PODS).collect();
    for transition in transitions.iter().rev() {
        set_pod(&mut pods, transition.key, transition.old);
    }
    pods
}

fn set_pod<'a>(pods: &mut BTreeMap<&'a ObjectKey, &'a Value>, key: &'a ObjectKey, pod: Option<&'a Value>) {
    match pod {
        Some(pod) => pods.insert(key, pod),
        None => pods.remove(key),
    };
}

/// Returns a key such as `pods/web-*`, which all pods of a workload share, whatever their revision.
fn workload(state: &State, key: &ObjectKey, pod: &Value) -> ObjectKey {
    let metadata = &pod["metadata"];
    let hash = metadata["labels"]["pod-template-hash"].as_str().unwrap_or_default();
    let name = match metadata["ownerReferences"][0]["name"].as_str() {
        Some(owner) => owner.trim_suffix(hash),
        None => metadata["generateName"].as_str().unwrap_or(key.name.trim_end_matches(char::is_numeric)),
    };

    let pattern = format!("{}-*", name.trim_end_matches('-'));
    normalize_key(&ObjectKey::new(PODS, &key.namespace, &pattern), &state.generated)
}

fn starts_deletion(transition: &Transition<'_>) -> bool {
    let is_live = |pod: &Value| pod["metadata"]["deletionTimestamp"].is_null();
    transition.old.is_some_and(is_live) && !transition.new.is_some_and(is_live)
}

fn has_finished(pod: &Value) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

/// Whether the deletion at `index` takes back a pod of the same step that never ran, and that nothing replaces.
fn is_surplus(state: &State, transitions: &[&Transition<'_>], index: usize) -> bool {
    let deletion = transitions[index];
    let Some(pod) = deletion.old.filter(|pod| pod["status"]["phase"] != "Running") else { return false };
    let key = workload(state, deletion.key, pod);

    let (earlier, later) = transitions.split_at(index);
    let is_new = earlier
        .iter()
        .any(|other| created_during(other, deletion.step).is_some_and(|new| uid(new) == uid(pod)));
    if !is_new {
        return false;
    }

    let is_replaced = later.iter().any(|other| {
        created_during(other, deletion.step).is_some_and(|new| workload(state, other.key, new) == key)
    });
    !is_replaced
}

/// Returns the new object, if the transition is a creation during `step`.
fn created_during<'a>(transition: &Transition<'a>, step: StepMark) -> Option<&'a Value> {
    if transition.old.is_none() && transition.step == step { transition.new } else { None }
}
