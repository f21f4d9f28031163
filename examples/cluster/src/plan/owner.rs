//! The controllers of pods, and what the input says about each.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use kube_ctrl::internal::Workload;
use kube_sched::PodInfo;
use kube_sched::simulation::Objects;
use serde_json::{Value, json};

use super::object::{is_stored, items, name, namespace, text};

/// The kinds whose controllers are run.
pub(super) const KINDS: [&str; 4] = ["ReplicaSet", "ReplicationController", "StatefulSet", "Job"];

/// Identifies the controller of a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct OwnerKey {
    pub(super) namespace: String,
    /// The kind, followed by its API group unless it is built in.
    pub(super) kind: String,
    pub(super) name: String,
}

/// A controller of pods.
#[derive(Debug)]
pub(super) struct Owner {
    /// `None` if the pods are replaced by copies.
    pub(super) workload: Option<Workload>,
    /// Whether the controller's deletions are believed. Without revisions, every pod of a StatefulSet seems outdated.
    pub(super) may_delete: bool,
    /// Why the replacement of a pod may differ from the simulated one.
    pub(super) doubt: Option<&'static str>,
}

impl OwnerKey {
    pub(super) fn of_pod(pod: &PodInfo) -> Option<Self> {
        let mut owners = pod.template.metadata.owner_references.iter().flatten();
        let owner = owners.find(|owner| owner.controller == Some(true))?;
        let kind = match owner.api_version.split_once('/') {
            Some((group, _)) if !matches!(group, "apps" | "batch") => format!("{}.{group}", owner.kind),
            _ => owner.kind.clone(),
        };
        Some(Self { namespace: pod.namespace().to_owned(), kind, name: owner.name.clone() })
    }

    pub(super) fn of_workload(workload: &Value) -> Self {
        let kind = text(&workload["kind"]).to_owned();
        Self { namespace: namespace(workload).to_owned(), kind, name: name(workload).to_owned() }
    }

    /// Whether the owner's pods belong to their nodes.
    pub(super) fn is_per_node(&self) -> bool {
        matches!(self.kind.as_str(), "DaemonSet" | "Node")
    }
}

impl fmt::Display for OwnerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

impl Owner {
    /// Describes an owner that has `pods` pods, from its object if the input has that.
    pub(super) fn new(key: &OwnerKey, object: Option<Value>, pods: usize, objects: &Objects) -> Self {
        const UNKNOWN: &str = "unknown controllers are assumed to replace their pods with copies";
        const MISSING: &str =
            "controllers that are missing from the input are assumed to replace their pods with copies";

        let copying = |doubt| Self { workload: None, may_delete: false, doubt };
        if !KINDS.contains(&key.kind.as_str()) {
            return copying((!key.is_per_node()).then_some(UNKNOWN));
        }
        let Some(mut object) = object.filter(|object| object["spec"].is_object()) else {
            return copying(Some(MISSING));
        };

        // A manifest's ReplicaSet has only the pods that older ones lack.
        let is_partial = key.kind != "StatefulSet" && !is_stored(&object);
        if key.kind != "Job" && (is_partial || object["spec"]["replicas"].is_null()) {
            object["spec"]["replicas"] = pods.into();
        }

        let revisions = revisions(&object, objects);
        let Ok(Some(workload)) = Workload::parse(&object, &revisions) else { return copying(Some(UNKNOWN)) };
        let may_delete = key.kind != "StatefulSet" || object["status"]["updateRevision"].is_string();
        Self { workload: Some(workload), may_delete, doubt: doubt(&object, &revisions) }
    }
}

/// Returns the ReplicaSets of the Deployments that have more than one with replicas.
pub(super) fn rolling_replica_sets(objects: &Objects) -> HashSet<OwnerKey> {
    let mut by_deployment = BTreeMap::<_, Vec<_>>::new();
    for set in objects.of_kind("ReplicaSet", "").filter(|set| set["spec"]["replicas"] != 0) {
        for owner in items(&set["metadata"]["ownerReferences"]) {
            let deployment = (namespace(&set).to_owned(), text(&owner["name"]).to_owned());
            by_deployment.entry(deployment).or_default().push(OwnerKey::of_workload(&set));
        }
    }
    by_deployment.into_values().filter(|sets| sets.len() > 1).flatten().collect()
}

/// Returns the current and the update revision of a StatefulSet. The latter can be rebuilt from the template.
fn revisions(set: &Value, objects: &Objects) -> Vec<Value> {
    let get = |name: &str| objects.get("ControllerRevision", namespace(set), name);
    let current = text(&set["status"]["currentRevision"]);
    let update = text(&set["status"]["updateRevision"]);
    let rebuilt = || {
        let data = json!({"spec": {"template": set["spec"]["template"]}});
        json!({"metadata": {"name": update}, "revision": i32::MAX, "data": data})
    };

    let older = get(current).filter(|_| current != update);
    older.into_iter().chain((!update.is_empty()).then(|| get(update).unwrap_or_else(rebuilt))).collect()
}

fn doubt(workload: &Value, revisions: &[Value]) -> Option<&'static str> {
    let spec = &workload["spec"];
    let current = text(&workload["status"]["currentRevision"]);
    let has_partition =
        spec["updateStrategy"]["rollingUpdate"]["partition"].as_i64().is_some_and(|at| at > 0);
    let has_rollout = is_stored(workload) && !revisions.iter().any(|revision| name(revision) == current);

    // An evicted pod matches the first rule for `DisruptionTarget`, so only the rules before it matter.
    let is_about_disruption =
        |rule: &&Value| items(&rule["onPodConditions"]).iter().any(|it| it["type"] == "DisruptionTarget");
    let mut rules =
        items(&spec["podFailurePolicy"]["rules"]).iter().take_while(|rule| !is_about_disruption(rule));

    if has_partition && has_rollout {
        Some(
            "ControllerRevisions are missing from the input, so pods below the partition get the new template",
        )
    } else if rules.any(|rule| rule["onExitCodes"].is_object()) {
        Some("evicted containers are assumed to exit with code 143, for the podFailurePolicy")
    } else if !text(&spec["template"]["spec"]["nodeName"]).is_empty() {
        Some("replacement pods bypass the scheduler, because their template has a nodeName")
    } else {
        None
    }
}
