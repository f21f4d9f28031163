//! Expands workloads into pods, as their controllers would.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, PodSpec, Toleration, Volume,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use serde_json::Value;

use super::objects::{Object, key_of};
use super::{Placement, Simulation};
use crate::selector::labels_match;
use crate::snapshot::SelectingKind;
use crate::{Error, Phase, PodInfo, PodTemplate};

/// The most pods that expansion creates.
pub(super) const MAX_PODS: usize = 1_000_000;

/// The taints under `node.kubernetes.io/` that every DaemonSet pod tolerates, besides those that all pods do.
const DAEMON_TOLERATIONS: [&str; 4] = ["disk-pressure", "memory-pressure", "pid-pressure", "unschedulable"];

/// The pod template of a Deployment, ReplicaSet, ReplicationController, StatefulSet, DaemonSet, Job or CronJob, or a
/// Pod that serves as one. Displays as `Kind namespace/name`.
#[derive(Debug, Clone)]
pub struct WorkloadTemplate {
    kind: &'static str,
    pub(super) object: Arc<Value>,
    /// A pod with the workload's name.
    pod: Pod,
    replicas: usize,
    first_ordinal: usize,
    selector: Option<LabelSelector>,
    claims: Vec<PersistentVolumeClaim>,
}

impl WorkloadTemplate {
    pub(super) fn parse(object: &Object) -> Result<Self, Error> {
        let kind = object.kind.name;
        let whole: Value = object.decode()?;
        // The object is read as JSON, since these kinds have the same fields under different types.
        let spec = whole.pointer("/spec/jobTemplate/spec").unwrap_or(&whole["spec"]);
        let template = if kind == "Pod" { &whole } else { &spec["template"] };
        if !template["spec"].is_object() {
            return Err(object.rejected("it has no pod spec"));
        }

        let labels = &template["metadata"]["labels"];
        // The pods of these two kinds belong to an intermediate object.
        let owner_kind = match kind {
            "Deployment" => "ReplicaSet",
            "CronJob" => "Job",
            other => other,
        };
        let owner = OwnerReference {
            kind: owner_kind.to_owned(),
            name: object.name.clone(),
            controller: Some(true),
            ..OwnerReference::default()
        };
        let metadata = ObjectMeta {
            namespace: Some(object.namespace.clone()),
            name: Some(object.name.clone()),
            labels: object.decode_part(labels)?,
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        };

        let mut pod_spec: PodSpec = object.decode_part(&template["spec"])?;
        if kind == "DaemonSet" {
            add_daemon_tolerations(&mut pod_spec);
        }
        // The node of a stored pod is where that one runs, and does not restrict its copies.
        if kind == "Pod" && object.is_stored {
            pod_spec.node_name = None;
        }

        let replicas =
            replicas(spec, &whole["status"]).ok_or_else(|| object.rejected("its pod count is invalid"))?;
        // A ReplicationController's selector is a plain map, and defaults to the template's labels.
        let selector = if kind == "ReplicationController" {
            let match_labels = object.decode_part(spec.get("selector").unwrap_or(labels))?;
            Some(LabelSelector { match_labels, match_expressions: None })
        } else {
            object.decode_part(&spec["selector"])?
        };

        Ok(Self {
            kind,
            pod: Pod { metadata, spec: Some(pod_spec), status: None },
            replicas,
            first_ordinal: count(&spec["ordinals"]["start"], 0).unwrap_or_default(),
            selector,
            claims: object.decode_part::<Option<_>>(&spec["volumeClaimTemplates"])?.unwrap_or_default(),
            object: Arc::new(whole),
        })
    }

    pub(super) fn is_daemon_set(&self) -> bool {
        self.kind == "DaemonSet"
    }

    pub(super) fn has_node_name(&self) -> bool {
        self.pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).is_some_and(|name| !name.is_empty())
    }

    fn owns(&self, pod: &PodInfo) -> bool {
        self.pod.metadata.namespace.as_deref() == Some(pod.namespace())
            && controller(pod).is_some_and(|owner| self.is_named_by(owner))
            && !pod.is_terminating()
            && (self.selector.is_none() || labels_match(self.selector.as_ref(), pod.labels()))
    }

    /// A selector alone would not tell a workload from its renamed copy. A Deployment's ReplicaSet has a hash as its suffix.
    fn is_named_by(&self, owner: &OwnerReference) -> bool {
        let name = self.pod.metadata.name.as_deref().unwrap_or_default();
        if self.kind != "Deployment" {
            return owner.kind == self.kind && owner.name == name;
        }

        let Some(suffix) = owner.name.strip_prefix(name) else { return false };
        let is_hash = suffix.strip_prefix('-').is_some_and(|hash| !hash.contains('-'));
        owner.kind == "ReplicaSet" && (suffix.is_empty() || is_hash)
    }
}

impl fmt::Display for WorkloadTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, key_of(&self.pod.metadata))
    }
}

/// Creates the further pods of a workload, one at a time.
pub(super) struct Replicas<'a> {
    workload: &'a WorkloadTemplate,
    pub(super) prototype: PodInfo,
    /// The next ordinal, or for a DaemonSet the position of the next node.
    next: usize,
    may_preempt: bool,
    /// The latest template, and its copy that may not preempt. Replicas that share it share cached results.
    non_preempting: Option<NonPreemptingTemplate>,
}

/// A pod template, and its copy with `preemptionPolicy: Never`.
struct NonPreemptingTemplate {
    original: Arc<PodTemplate>,
    copy: Arc<PodTemplate>,
}

impl Replicas<'_> {
    pub(super) fn forbid_preemption(&mut self) {
        self.may_preempt = false;
    }

    /// Returns the next pod, after creating its PVCs, or its rejection. It avoids the keys of placed and `pending` pods.
    /// Only a DaemonSet runs out of pods.
    pub(super) fn create(
        &mut self,
        simulation: &mut Simulation,
        pending: &HashSet<Arc<str>>,
    ) -> Option<Result<Arc<PodInfo>, Box<Placement>>> {
        let mut draft = self.draft(simulation, pending)?;
        if simulation.control_plane.is_none() {
            for template in &self.workload.claims {
                simulation.create_claim(attach_claim(&mut draft, template));
            }
        }

        // `draft` has already advanced `next` past this pod.
        let index = self.next - 1 - self.workload.first_ordinal;
        match simulation.create_replica(self.workload, draft, index) {
            Ok(pod) if self.may_preempt => Some(Ok(Arc::new(pod))),
            Ok(pod) => Some(Ok(Arc::new(self.without_preemption(pod)))),
            Err(rejected) => Some(Err(rejected)),
        }
    }

    /// Returns a copy of the prototype with the next free name, or for a DaemonSet on the next node that lacks one.
    fn draft(&mut self, simulation: &Simulation, pending: &HashSet<Arc<str>>) -> Option<PodInfo> {
        let snapshot = simulation.snapshot();
        if self.workload.is_daemon_set() {
            while self.next < snapshot.node_count() {
                let node = snapshot.at_position(self.next);
                self.next += 1;
                if let Some(pod) = simulation.missing_daemon_pod(&self.prototype, node) {
                    return Some(pod);
                }
            }
            return None;
        }

        loop {
            let key = format!("{}-{}", self.prototype.key, self.next);
            self.next = self.next.checked_add(1)?;
            if snapshot.pod(&key).is_none() && !pending.contains(key.as_str()) {
                return Some(renamed(&self.prototype, key));
            }
        }
    }

    fn without_preemption(&mut self, mut pod: PodInfo) -> PodInfo {
        match &self.non_preempting {
            Some(cached) if Arc::ptr_eq(&cached.original, &pod.template) => {
                pod.template = Arc::clone(&cached.copy);
            }
            _ => {
                let original = Arc::clone(&pod.template);
                spec_mut(&mut pod).preemption_policy = Some("Never".to_owned());
                self.non_preempting =
                    Some(NonPreemptingTemplate { original, copy: Arc::clone(&pod.template) });
            }
        }
        pod
    }
}

impl Simulation {
    pub(super) fn replicas_of<'a>(&self, workload: &'a WorkloadTemplate) -> Result<Replicas<'a>, Error> {
        let prototype = PodInfo::parse(self.admission().admit(workload.pod.clone())?)?;
        Ok(Replicas {
            workload,
            prototype,
            next: workload.first_ordinal,
            may_preempt: true,
            non_preempting: None,
        })
    }

    /// Makes the default topology spread constraints apply to the workload's pods.
    pub(super) fn register_selector(&mut self, workload: &WorkloadTemplate) {
        let metadata = &workload.pod.metadata;
        let namespace = metadata.namespace.as_deref().unwrap_or_default();
        for owner in metadata.owner_references.iter().flatten() {
            if let Some(kind) = SelectingKind::from_controller_kind(&owner.kind) {
                self.snapshot_mut().upsert_selecting(
                    kind,
                    namespace,
                    &owner.name,
                    workload.selector.as_ref(),
                );
            }
        }
    }

    /// Adds the pods that the workloads lack to the pending pods.
    pub(super) fn expand(&mut self, workloads: &[WorkloadTemplate]) -> Result<(), Error> {
        let loaded: Vec<_> = self.all_pods().cloned().collect();
        let mut pending = self.pending_keys();

        for workload in workloads {
            let missing = self.count_missing(workload, &loaded)?;
            let mut replicas = self.replicas_of(workload)?;
            for _ in 0..missing {
                match replicas.create(self, &pending) {
                    Some(Ok(pod)) => {
                        pending.insert(Arc::clone(&pod.key));
                        self.add_pending([pod]);
                    }
                    Some(Err(rejected)) => {
                        Arc::make_mut(&mut self.rejected).push(*rejected);
                        break;
                    }
                    None => break,
                }
            }
        }
        Ok(())
    }

    fn count_missing(
        &mut self,
        workload: &WorkloadTemplate,
        loaded: &[Arc<PodInfo>],
    ) -> Result<usize, Error> {
        let existing = loaded.iter().filter(|pod| workload.owns(pod)).count();
        if existing > 0 {
            self.warnings.add("existing pods are neither updated nor scaled down", &workload.to_string());
        }

        let missing = if workload.is_daemon_set() {
            self.snapshot().node_count()
        } else {
            workload.replicas.saturating_sub(existing)
        };
        if missing.saturating_add(self.pending.len()) > MAX_PODS {
            let reason = format!("a simulation creates at most {MAX_PODS} pods");
            return Err(Error::rejected(workload.kind, &key_of(&workload.pod.metadata), reason));
        }
        Ok(missing)
    }

    pub(super) fn pending_keys(&self) -> HashSet<Arc<str>> {
        self.pending.iter().map(|pod| Arc::clone(&pod.key)).collect()
    }

    /// Returns the pods on nodes, and then the pending ones.
    pub fn all_pods(&self) -> impl Iterator<Item = &Arc<PodInfo>> {
        self.snapshot().nodes().flat_map(|node| node.pods()).chain(self.pending())
    }
}

pub(super) fn controller(pod: &PodInfo) -> Option<&OwnerReference> {
    pod.template.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

pub(super) fn is_static(pod: &PodInfo) -> bool {
    controller(pod).is_some_and(|owner| owner.kind == "Node")
}

/// Whether this is a DaemonSet pod or a static pod.
pub(super) fn is_tied_to_node(pod: &PodInfo) -> bool {
    controller(pod).is_some_and(|owner| matches!(owner.kind.as_str(), "DaemonSet" | "Node"))
}

/// Returns the pod that a controller creates for a deleted one. A terminating pod counts as replaced already.
pub(super) fn replacement(pod: &PodInfo) -> Option<Arc<PodInfo>> {
    if controller(pod).is_none() || pod.is_terminating() {
        return None;
    }

    let node_name = if is_tied_to_node(pod) { pod.node_name.clone() } else { None };
    let mut new = PodInfo { node_name, phase: Phase::Pending, started: None, ..pod.clone() };
    if let Some(status) = &mut new.status {
        Arc::make_mut(status).nominated_node_name = None;
    }
    Some(Arc::new(new))
}

pub(super) fn renamed(pod: &PodInfo, key: String) -> PodInfo {
    PodInfo { key: key.into(), ..pod.clone() }
}

fn spec_mut(pod: &mut PodInfo) -> &mut PodSpec {
    Arc::make_mut(&mut pod.template).spec.get_or_insert_default()
}

/// Gives a StatefulSet's pod the volume for one of the `volumeClaimTemplates`, and returns its PVC.
fn attach_claim(pod: &mut PodInfo, template: &PersistentVolumeClaim) -> PersistentVolumeClaim {
    let name = template.metadata.name.clone().unwrap_or_default();
    let claim_name = format!("{name}-{}", pod.name());
    let mut claim = template.clone();
    claim.metadata.namespace = Some(pod.namespace().to_owned());
    claim.metadata.name = Some(claim_name.clone());

    let source = PersistentVolumeClaimVolumeSource { claim_name, read_only: None };
    let volumes = spec_mut(pod).volumes.get_or_insert_default();
    volumes.retain(|volume| volume.name != name);
    volumes.push(Volume { name, persistent_volume_claim: Some(source), ..Volume::default() });
    claim
}

fn add_daemon_tolerations(spec: &mut PodSpec) {
    let tolerations = spec.tolerations.get_or_insert_default();
    tolerations.extend(DAEMON_TOLERATIONS.map(node_toleration));
    if spec.host_network == Some(true) {
        tolerations.push(node_toleration("network-unavailable"));
    }
}

fn node_toleration(name: &str) -> Toleration {
    Toleration {
        key: Some(format!("node.kubernetes.io/{name}")),
        operator: Some("Exists".to_owned()),
        effect: Some("NoSchedule".to_owned()),
        ..Toleration::default()
    }
}

/// Returns how many pods a workload runs at a time.
fn replicas(spec: &Value, status: &Value) -> Option<usize> {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let has_ended = conditions.any(|condition| {
        condition["status"] == "True" && (condition["type"] == "Complete" || condition["type"] == "Failed")
    });
    if has_ended || spec["suspend"] == true {
        return Some(0);
    }

    // A Job has `parallelism` instead of `replicas`, and runs no more pods than it needs `completions`.
    let wanted = count(spec.get("parallelism").unwrap_or(&spec["replicas"]), 1)?;
    let completions = count(&spec["completions"], wanted)?;
    Some(wanted.min(completions))
}

/// Reads an optional count; `None` if it is set to anything but a non-negative integer.
fn count(field: &Value, default: usize) -> Option<usize> {
    if field.is_null() { Some(default) } else { field.as_u64()?.try_into().ok() }
}
