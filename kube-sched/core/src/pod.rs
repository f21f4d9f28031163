//! The scheduler's parsed representation of a Pod.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodStatus, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};

use crate::Error;
use crate::admission::ensure_admitted;
use crate::phase::Phase;
use crate::resources::{Amounts, Resources, nonzero_requests_of_defaulted, requests_of_defaulted};
use crate::shared::{PodTemplate, TemplateInterner, remove_token_volume};
use crate::terms::PodTerms;

/// The annotation that carries `spec.workloadRef` when the Pod type lacks that field. It is not a valid
/// annotation key, so no stored pod has it.
pub(crate) const WORKLOAD_REF_ANNOTATION: &str = "spec workloadRef";

/// A parsed Pod: the values that scheduling reads, computed once when the object arrives.
///
/// `PodInfo` holds only the fields that differ from pod to pod. The spec and remaining metadata, which are
/// most of the data, are in a [`PodTemplate`], shared with equivalent pods if they were parsed by the
/// `Scheduler` or [`Snapshot::from_objects`](crate::Snapshot::from_objects).
#[derive(Clone)]
pub struct PodInfo {
    /// The pod's `namespace/name` key.
    pub key: Arc<str>,
    /// The pod's UID, which distinguishes it from a recreated pod with the same name.
    pub uid: Arc<str>,
    /// The pod's `resourceVersion`.
    pub version: Option<Arc<str>>,
    /// The pod's `metadata.generation`.
    pub generation: Option<i64>,
    /// The node that the pod is bound to, if any.
    pub node_name: Option<Arc<str>>,
    /// The pod's priority. A higher-priority pod is scheduled first and may preempt lower-priority pods.
    pub priority: i32,
    /// The pod's `status.phase`.
    pub phase: Phase,
    /// The pod's `creationTimestamp`.
    pub created: Timestamp,
    /// The pod's `status.startTime`, set once the kubelet has accepted it.
    pub started: Option<Timestamp>,
    /// The pod's `deletionTimestamp`, if it is terminating.
    pub deleted: Option<Timestamp>,
    /// The pod's effective requests, as used by filters; `pods` is always one.
    pub requests: Resources,
    /// The pod's requests as used for scoring, with defaults for containers that request no CPU or memory.
    pub nonzero: Amounts,
    /// The other status fields that affect scheduling: the nominated node, the generated ResourceClaims, and
    /// the conditions that mark the pod unschedulable (`PodScheduled`) or preempted (`DisruptionTarget`).
    /// Most pods have none of these.
    pub status: Option<Arc<PodStatus>>,
    /// The pod's annotations.
    pub annotations: Option<Arc<BTreeMap<String, String>>>,
    /// The pod's spec and remaining metadata, stored once for all pods in which they are identical.
    pub template: Arc<PodTemplate>,
}

impl fmt::Debug for PodInfo {
    /// Prints only the identity, node, priority and requests, because the full object can be very long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pod = f.debug_struct("PodInfo");
        pod.field("key", &self.key).field("uid", &self.uid).field("node_name", &self.node_name);
        pod.field("priority", &self.priority).field("requests", &self.requests).finish_non_exhaustive()
    }
}

impl PodInfo {
    /// Parses a pod. One that [no API server has stored](crate::PodAdmission) is defaulted and
    /// admitted first.
    ///
    /// # Errors
    /// [`Error::Quantity`] when one of its quantities is malformed, and [`Error::Rejected`] as from
    /// [`PodAdmission::admit`](crate::PodAdmission::admit).
    pub fn parse(object: Pod) -> Result<Self, Error> {
        Self::parse_interned(ensure_admitted(object)?, &mut TemplateInterner::default())
    }

    /// Parses an admitted pod, sharing its spec and common metadata with identical pods that were parsed through the
    /// interner `templates`.
    pub(crate) fn parse_interned(mut object: Pod, templates: &mut TemplateInterner) -> Result<Self, Error> {
        let mut requests = requests_of_defaulted(&object)?;
        let nonzero = nonzero_requests_of_defaulted(&object)?.base;
        requests.base.pods = 1;
        requests.extended.retain(|(_, amount)| *amount != 0);

        // The fields that differ from pod to pod are taken out, and what is left is the template.
        let metadata = &mut object.metadata;
        metadata.managed_fields = None;
        let name = metadata.name.take();
        let namespace = metadata.namespace.as_deref().unwrap_or("default");
        let key = format!("{namespace}/{}", name.unwrap_or_default()).into();
        let uid = metadata.uid.take().unwrap_or_default().into();
        let version = metadata.resource_version.take().map(Into::into);
        let generation = metadata.generation.take();
        let created = metadata.creation_timestamp.take().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
        let deleted = metadata.deletion_timestamp.take().map(|time| time.0);
        metadata.deletion_grace_period_seconds = None;
        let annotations = metadata.annotations.take();
        let status = object.status.take().unwrap_or_default();

        let mut node_name = None;
        let mut priority = 0;
        if let Some(spec) = &mut object.spec {
            node_name = spec.node_name.take();
            priority = spec.priority.unwrap_or_default();
            remove_token_volume(spec);
        }

        let (template, annotations) = templates.intern(object, annotations);
        Ok(Self {
            key,
            uid,
            version,
            generation,
            node_name: node_name.filter(|name| !name.is_empty()).map(Into::into),
            priority,
            phase: status.phase.as_deref().map(Phase::parse).unwrap_or_default(),
            created,
            started: status.start_time.as_ref().map(|time| time.0),
            deleted,
            requests,
            nonzero,
            status: scheduling_status(status).map(Arc::new),
            annotations,
            template,
        })
    }

    /// Rebuilds the Pod object, without `managedFields` and the ServiceAccount token volume, and with only the status
    /// fields kept here.
    #[must_use]
    pub fn to_object(&self) -> Pod {
        let mut metadata = self.template.metadata.clone();
        metadata.name = Some(self.name().to_owned());
        metadata.uid = Some(self.uid.to_string()).filter(|uid| !uid.is_empty());
        metadata.resource_version = self.version.as_deref().map(str::to_owned);
        metadata.generation = self.generation;
        metadata.creation_timestamp =
            Some(self.created).filter(|time| *time != Timestamp::UNIX_EPOCH).map(Time);
        metadata.deletion_timestamp = self.deleted.map(Time);
        metadata.annotations = self.annotations.as_deref().cloned();
        if let Some(annotations) = &mut metadata.annotations {
            annotations.remove(WORKLOAD_REF_ANNOTATION);
        }

        let mut spec = self.template.spec.clone();
        if let Some(node) = &self.node_name {
            spec.get_or_insert_default().node_name = Some(node.to_string());
        }

        let mut status = self.status.as_deref().cloned().unwrap_or_default();
        status.phase = Some(self.phase.name().to_owned());
        status.start_time = self.started.map(Time);
        Pod { metadata, spec, status: Some(status) }
    }

    /// The pod's namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.key.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    /// The pod's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.key.split_once('/').map_or("", |(_, name)| name)
    }

    /// The pod's spec, if it has one.
    #[must_use]
    pub fn spec(&self) -> Option<&PodSpec> {
        self.template.spec.as_ref()
    }

    /// The pod's labels.
    #[must_use]
    pub fn labels(&self) -> Option<&BTreeMap<String, String>> {
        self.template.metadata.labels.as_ref()
    }

    /// The pod's affinity terms and topology spread constraints, if any.
    #[must_use]
    pub(crate) fn terms(&self) -> Option<&PodTerms> {
        self.template.terms.as_ref()
    }

    /// The pod's tolerations.
    #[must_use]
    pub fn tolerations(&self) -> &[Toleration] {
        self.spec().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default()
    }

    /// The pod's `schedulerName`.
    #[must_use]
    pub fn scheduler_name(&self) -> &str {
        self.spec().and_then(|spec| spec.scheduler_name.as_deref()).unwrap_or("default-scheduler")
    }

    /// The node nominated by preemption (`status.nominatedNodeName`), if any.
    #[must_use]
    pub fn nominated_node(&self) -> Option<&str> {
        self.status.as_ref()?.nominated_node_name.as_deref().filter(|name| !name.is_empty())
    }

    /// Whether the pod has a `deletionTimestamp`.
    #[must_use]
    pub fn is_terminating(&self) -> bool {
        self.deleted.is_some()
    }

    /// Whether the pod is in a terminal phase and no longer holds resources.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Succeeded | Phase::Failed)
    }

    /// Whether an update is irrelevant to the scheduling of other pods: the node, requests, terminating
    /// state, spec, shared metadata such as labels, and annotations are unchanged.
    pub fn is_equivalent_for_scheduling(&self, updated: &Self) -> bool {
        self.node_name == updated.node_name
            && self.requests == updated.requests
            && self.is_terminating() == updated.is_terminating()
            && self.has_same_template(updated)
    }

    /// Whether two pods have the same spec, shared metadata and annotations.
    pub(crate) fn has_same_template(&self, other: &Self) -> bool {
        self.annotations == other.annotations
            && (Arc::ptr_eq(&self.template, &other.template) || self.template == other.template)
    }

    /// Returns the metadata of an object that the pod controls, such as a generated claim.
    pub(crate) fn dependent_metadata(&self, name: String) -> ObjectMeta {
        let owner = OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            name: self.name().to_owned(),
            uid: self.uid.to_string(),
            controller: Some(true),
            block_owner_deletion: None,
        };
        ObjectMeta {
            namespace: Some(self.namespace().to_owned()),
            name: Some(name),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        }
    }

    /// A copy of the pod, bound to `node`.
    #[must_use]
    pub fn bound_to(&self, node: &Arc<str>) -> Self {
        Self { node_name: Some(Arc::clone(node)), ..self.clone() }
    }

    /// A copy of the pod, with its nominated node set.
    #[must_use]
    pub fn nominated_to(&self, node: &str) -> Self {
        let mut status = self.status.as_deref().cloned().unwrap_or_default();
        status.nominated_node_name = Some(node.to_owned());
        Self { status: Some(Arc::new(status)), ..self.clone() }
    }
}

/// Keeps the status fields needed for pending and preempted pods; `None` if none of them is set.
fn scheduling_status(status: PodStatus) -> Option<PodStatus> {
    let PodStatus { conditions, nominated_node_name, resource_claim_statuses, .. } = status;
    let mut conditions = conditions.unwrap_or_default();
    conditions.retain(|condition| match condition.type_.as_str() {
        "PodScheduled" => condition.status != "True",
        other => other == "DisruptionTarget",
    });
    conditions.shrink_to_fit();
    let conditions = Some(conditions).filter(|conditions| !conditions.is_empty());

    if conditions.is_none() && nominated_node_name.is_none() && resource_claim_statuses.is_none() {
        return None;
    }
    Some(PodStatus { conditions, nominated_node_name, resource_claim_statuses, ..PodStatus::default() })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// The size of `PodInfo` matters because there is one per pod, and a second while the pod is being scheduled.
    #[test]
    fn pod_info_size_is_at_most_320_bytes() {
        assert!(size_of::<PodInfo>() <= 320, "{} bytes", size_of::<PodInfo>());
    }

    #[test]
    fn pod_info_converts_back_to_pod_object() {
        let volume = json!({"name": "kube-api-access-abcde", "projected": {"sources": []}});
        let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
        let object = |volumes: &[&serde_json::Value], managed: Option<&str>, status: serde_json::Value| {
            let managed = managed.map(|manager| json!([{"manager": manager}]));
            json!({"apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": "p", "namespace": "ns", "uid": "u", "resourceVersion": "7", "generation": 2,
                    "generateName": "p-", "creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": "2026-01-02T00:00:00Z",
                    "labels": {"app": "web"}, "annotations": {"a": "b"}, "finalizers": ["f"], "managedFields": managed,
                    "ownerReferences": [{"apiVersion": "v1", "kind": "K", "name": "o", "uid": "o"}]},
                "spec": {"nodeName": "n", "volumes": volumes, "containers": [{"name": "c", "image": "i", "command": ["x"]}]},
                "status": status})
        };
        let conditions = json!([{"type": "DisruptionTarget", "status": "True", "reason": "r"}]);
        let mut more = conditions.clone();
        more.as_array_mut().unwrap().push(json!({"type": "Ready", "status": "True"}));
        let parse = |object| from_value::<Pod>(object).unwrap();
        let phase = "Running";
        let time = "2026-01-01T00:00:01Z";
        let arrived = json!({"phase": phase, "startTime": time, "conditions": more, "podIP": "10.0.0.1"});
        let known = json!({"phase": phase, "startTime": time, "conditions": conditions});
        let pod = PodInfo::parse(parse(object(&[&volume, &claim], Some("kubelet"), arrived))).unwrap();
        assert_eq!(pod.to_object(), parse(object(&[&claim], None, known)));
    }

    #[test]
    fn pod_info_keeps_only_scheduling_status() {
        let kept = |status| {
            let pod = json!({"metadata": {"name": "p"}, "status": status});
            PodInfo::parse(from_value::<Pod>(pod).unwrap()).unwrap().status
        };
        let scheduled = |status: &str| json!({"conditions": [{"type": "PodScheduled", "status": status}]});
        assert_eq!(
            kept(json!({"phase": "Running", "podIP": "10.0.0.1", "startTime": "2026-01-01T00:00:00Z"})),
            None
        );
        assert_eq!(kept(scheduled("True")), None);
        assert!(kept(scheduled("False")).is_some());
        assert_eq!(
            kept(json!({"nominatedNodeName": "n"})).unwrap().nominated_node_name.as_deref(),
            Some("n")
        );
        let claims = json!({"resourceClaimStatuses": [{"name": "c", "resourceClaimName": "d"}]});
        let kept = kept(claims).unwrap();
        assert_eq!(kept.resource_claim_statuses.as_ref().map(Vec::len), Some(1));
    }

    #[test]
    fn pod_status_update_affects_scheduling_only_if_requests_change() {
        let object = json!({"metadata": {"name": "p", "resourceVersion": "1", "labels": {"a": "b"}}, "spec": {"nodeName": "n", "containers": [
            {"name": "c", "resources": {"requests": {"cpu": "1"}}}]}});
        let parse = |object| PodInfo::parse(from_value::<Pod>(object).unwrap()).unwrap();
        let old = parse(object.clone());
        for (pointer, value, same) in [
            ("/metadata/resourceVersion", json!("2"), true),
            ("/status/conditions", json!([{"type": "DisruptionTarget", "status": "True"}]), true),
            ("/metadata/labels", json!({"a": "c"}), false),
            ("/metadata/annotations", json!({"a": "c"}), false),
            ("/metadata/deletionTimestamp", json!("2026-01-01T00:00:00Z"), false),
            ("/spec/nodeName", json!("m"), false),
            ("/spec/tolerations", json!([{"operator": "Exists"}]), false),
            (
                "/status/containerStatuses",
                json!([{"name": "c", "resources": {"requests": {"cpu": "2"}},
                "image": "i", "imageID": "i", "ready": true, "restartCount": 0}]),
                false,
            ),
        ] {
            let mut later = object.clone();
            let path = pointer.trim_start_matches('/').split_once('/').unwrap();
            later[path.0][path.1] = value;
            assert_eq!(old.is_equivalent_for_scheduling(&parse(later)), same, "{pointer}");
        }
    }
}
