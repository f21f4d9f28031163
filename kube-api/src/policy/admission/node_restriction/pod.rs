//! `NodeRestriction` rules for pods: a kubelet may create mirror pods, and may delete, evict and update the
//! status of its own pods.

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::KubeletWriteRequest;
use crate::policy::admission::Operation;
use crate::policy::auth::{VertexType, visit_pod_references};

const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// The volume types that reference API objects, each with its description for error messages.
const API_VOLUME_TYPES: [(&str, &str); 8] = [
    ("configMap", "configmaps (via configmap volumes)"),
    ("secret", "secrets (via secret volumes)"),
    ("csi", "csidrivers (via CSI volumes)"),
    ("glusterfs", "endpoints (via glusterFS volumes)"),
    ("persistentVolumeClaim", "persistentvolumeclaims"),
    ("ephemeral", "persistentvolumeclaims (via ephemeral volumes)"),
    ("azureFile", "secrets (via azureFile volumes)"),
    ("projected", "projected volumes"),
];

impl KubeletWriteRequest<'_> {
    pub(super) async fn admit_pod(&self) -> Result<()> {
        match (self.review.operation, self.object) {
            (Operation::Delete, _) => self.require_own_pod("delete"),
            (Operation::Create, Some(pod)) => self.admit_mirror_pod(pod).await,
            _ => self.forbid(format!(
                "unexpected operation \"UPDATE\", node {:?} can only create and delete mirror pods",
                self.node
            )),
        }
    }

    /// Rejects the request unless the pod is bound to the requesting node.
    pub(super) fn require_own_pod(&self, verb: &str) -> Result<()> {
        if self.old.is_some_and(|pod| text(pod, "/spec/nodeName") == self.node) {
            return Ok(());
        }
        self.forbid(format!("node {:?} can only {verb} pods with spec.nodeName set to itself", self.node))
    }

    /// Checks an eviction. It identifies the pod only by name, so the pod has to be looked up.
    pub(super) async fn admit_eviction(&self) -> Result<()> {
        if self.review.operation == Operation::Delete {
            return self.require_own_pod("evict");
        }
        let name = self.review.name;
        let pod = self.lookup.get("", "pods", self.review.namespace, name).await?;
        let pod = pod.ok_or_else(|| Error::NotFound(Target::new("", "pods", name)))?;
        let node = self.node;
        let review = self.review;
        let object = self.object;
        let lookup = self.lookup;
        KubeletWriteRequest { node, review, object, old: Some(&pod), lookup }.require_own_pod("evict")
    }

    pub(super) fn admit_pod_status(&self) -> Result<()> {
        let node = self.node;
        if self.old.is_none_or(|pod| text(pod, "/spec/nodeName") != node) {
            let detail = "can only update pod status for pods with spec.nodeName set to itself";
            return self.forbid(format!("node {node:?} {detail}"));
        }
        for (pointer, what) in [
            ("/metadata/labels", "labels through pod status"),
            ("/status/resourceClaimStatuses", "resource claim statues"),
            ("/status/extendedResourceClaimStatus", "extended resource claim status"),
        ] {
            let value =
                |pod: Option<&Value>| pod.and_then(|pod| pod.at(pointer)).filter(|v| !is_empty(v)).cloned();
            if value(self.object) != value(self.old) {
                return self.forbid(format!("node {node:?} cannot update {what}"));
            }
        }
        Ok(())
    }

    /// Admits a mirror pod, which must be owned by the node and reference no API objects.
    async fn admit_mirror_pod(&self, pod: &Value) -> Result<()> {
        let node = self.node;
        let only = |detail: &str| self.forbid(format!("node {node:?} can only create pods with {detail}"));
        if pod.at("/metadata/annotations").and_then(|all| all.get(MIRROR_ANNOTATION)).is_none() {
            let detail = format!(
                "pod does not have {MIRROR_ANNOTATION:?} annotation, node {node:?} can only create mirror pods"
            );
            return self.forbid(detail);
        }
        if text(pod, "/spec/nodeName") != node {
            return only("spec.nodeName set to itself");
        }
        let owners = pod.at("/metadata/ownerReferences").and_then(Value::as_array);
        let owner = match owners.map(Vec::as_slice) {
            Some([owner]) => owner,
            Some([_, ..]) => return only("a single owner reference set to itself"),
            _ => return only("an owner reference set to itself"),
        };
        if (text(owner, "/apiVersion"), text(owner, "/kind"), text(owner, "/name")) != ("v1", "Node", node) {
            return only("an owner reference set to itself");
        }
        if owner["controller"] != true {
            return only("a controller owner reference set to itself");
        }
        if owner["blockOwnerDeletion"] == true {
            return self
                .forbid(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
        }
        let found = self.lookup.get("", "nodes", "", node).await?;
        let found = found.ok_or_else(|| Error::NotFound(Target::new("", "nodes", node)))?;
        let uid = text(owner, "/uid");
        let actual = meta(&found, "uid");
        if uid != actual {
            return self.forbid(format!("node {node} UID mismatch: expected {uid} got {actual}"));
        }
        match referenced_api_object(&pod["spec"]) {
            Some(what) => self.forbid(format!("node {node:?} can not create pods that reference {what}")),
            None => Ok(()),
        }
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

/// Returns a type of API object that a pod references, if any.
fn referenced_api_object(spec: &Value) -> Option<&'static str> {
    /// The types of referenced objects in priority order: the error names the first type that the pod references.
    const REFERENCE_TYPES: [(VertexType, &str); 5] = [
        (VertexType::ServiceAccount, "serviceaccounts"),
        (VertexType::Secret, "secrets"),
        (VertexType::ConfigMap, "configmaps"),
        (VertexType::Pvc, "persistentvolumeclaims"),
        (VertexType::ResourceClaim, "resourceclaims"),
    ];
    let mut referenced = Vec::new();
    visit_pod_references(spec, &mut |what, _| referenced.push(what));
    let mut found = REFERENCE_TYPES.iter().find(|(what, _)| referenced.contains(what)).map(|(_, name)| *name);
    let list = |key: &str| spec.get(key).and_then(Value::as_array).into_iter().flatten();
    found = found.or_else(|| list("resourceClaims").next().map(|_| "resourceclaims"));
    found.or_else(|| list("volumes").find_map(volume_api_reference))
}

fn volume_api_reference(volume: &Value) -> Option<&'static str> {
    let (key, what) =
        API_VOLUME_TYPES.iter().find(|(key, _)| volume.get(key).is_some_and(|of| !of.is_null()))?;
    if *key != "projected" {
        return Some(what);
    }
    // The downward API references no other API object.
    let mut sources = volume["projected"]["sources"].as_array().into_iter().flatten();
    let is_downward_api = |source: &Value| {
        source.as_object().is_some_and(|of| of.iter().all(|(k, v)| k == "downwardAPI" || v.is_null()))
    };
    sources.any(|source| !is_downward_api(source)).then_some(what)
}
