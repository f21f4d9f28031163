//! `NodeRestriction` rules for pods: a kubelet may create mirror pods, and may delete, evict and update the
//! status of its own pods.

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{list, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::KubeletWriteRequest;
use crate::policy::admission::Operation;
use crate::policy::auth::{VertexType, visit_pod_references};

const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The fields that a node may not change through a pod's status, each with its description for error messages.
const PROTECTED_POD_FIELDS: [(&str, &str); 3] = [
    ("/metadata/labels", "labels through pod status"),
    // The misspelling "statues" is in upstream's message too.
    ("/status/resourceClaimStatuses", "resource claim statues"),
    ("/status/extendedResourceClaimStatus", "extended resource claim status"),
];

/// The types of referenced objects in priority order: the error names the first type that the pod references.
const REFERENCE_TYPES: [(VertexType, &str); 5] = [
    (VertexType::ServiceAccount, "serviceaccounts"),
    (VertexType::Secret, "secrets"),
    (VertexType::ConfigMap, "configmaps"),
    (VertexType::Pvc, "persistentvolumeclaims"),
    (VertexType::ResourceClaim, "resourceclaims"),
];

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
            (Operation::Delete, _) => self.require_own_pod(self.old, "delete"),
            (Operation::Create, Some(pod)) => self.admit_mirror_pod(pod).await,
            _ => self.forbid(format!(
                "unexpected operation \"UPDATE\", node {:?} can only create and delete mirror pods",
                self.node
            )),
        }
    }

    /// Checks an eviction. It identifies the pod only by name, so the pod has to be looked up.
    pub(super) async fn admit_eviction(&self) -> Result<()> {
        if self.review.operation == Operation::Delete {
            return self.require_own_pod(self.old, "evict");
        }

        let name = self.review.name;
        let Some(pod) = self.lookup.get("", "pods", self.review.namespace, name).await? else {
            return Err(Error::NotFound(Target::new("", "pods", name)));
        };
        self.require_own_pod(Some(&pod), "evict")
    }

    pub(super) fn admit_pod_status(&self) -> Result<()> {
        self.require_own_pod(self.old, "update pod status for")?;

        for (pointer, description) in PROTECTED_POD_FIELDS {
            if non_empty_field(self.object, pointer) != non_empty_field(self.old, pointer) {
                return self.forbid(format!("node {:?} cannot update {description}", self.node));
            }
        }
        Ok(())
    }

    /// Rejects the request unless the pod is bound to the requesting node.
    fn require_own_pod(&self, pod: Option<&Value>, action: &str) -> Result<()> {
        if pod.is_some_and(|pod| text(pod, "/spec/nodeName") == self.node) {
            return Ok(());
        }
        self.forbid(format!("node {:?} can only {action} pods with spec.nodeName set to itself", self.node))
    }

    /// Admits a mirror pod, which must be owned by the node and reference no API objects.
    async fn admit_mirror_pod(&self, pod: &Value) -> Result<()> {
        let node = self.node;
        if pod["metadata"]["annotations"].get(MIRROR_ANNOTATION).is_none() {
            return self.forbid(format!(
                "pod does not have {MIRROR_ANNOTATION:?} annotation, node {node:?} can only create mirror pods"
            ));
        }
        self.require_own_pod(Some(pod), "create")?;

        let owner = self.require_node_as_owner(pod)?;
        let Some(stored_node) = self.lookup.get("", "nodes", "", node).await? else {
            return Err(Error::NotFound(Target::new("", "nodes", node)));
        };
        let owner_uid = text(owner, "/uid");
        let node_uid = meta(&stored_node, "uid");
        if owner_uid != node_uid {
            return self.forbid(format!("node {node} UID mismatch: expected {owner_uid} got {node_uid}"));
        }

        // The node authorizer lets a node read what its pods reference, so a reference would widen its access.
        if let Some(resource) = referenced_api_object(&pod["spec"]) {
            return self.forbid(format!("node {node:?} can not create pods that reference {resource}"));
        }
        Ok(())
    }

    /// Returns a mirror pod's only owner reference, which must name the requesting node as its controller.
    fn require_node_as_owner<'p>(&self, pod: &'p Value) -> Result<&'p Value> {
        let node = self.node;
        let owner = match list(pod, "/metadata/ownerReferences") {
            [] => return self.forbid_pod_without("an owner reference"),
            [owner] => owner,
            _ => return self.forbid_pod_without("a single owner reference"),
        };

        let is_node = text(owner, "/apiVersion") == "v1" && text(owner, "/kind") == "Node";
        if !is_node || text(owner, "/name") != node {
            return self.forbid_pod_without("an owner reference");
        }
        if owner["controller"] != true {
            return self.forbid_pod_without("a controller owner reference");
        }
        if owner["blockOwnerDeletion"] == true {
            return self
                .forbid(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
        }
        Ok(owner)
    }

    fn forbid_pod_without<T>(&self, reference: &str) -> Result<T> {
        self.forbid(format!("node {:?} can only create pods with {reference} set to itself", self.node))
    }
}

/// Returns a field of a pod, treating `null` and an empty list or map as absent.
fn non_empty_field<'v>(pod: Option<&'v Value>, pointer: &str) -> Option<&'v Value> {
    match pod?.at(pointer)? {
        Value::Null => None,
        Value::Array(items) if items.is_empty() => None,
        Value::Object(fields) if fields.is_empty() => None,
        value => Some(value),
    }
}

/// Returns a type of API object that a pod references, if any.
fn referenced_api_object(spec: &Value) -> Option<&'static str> {
    let mut referenced = Vec::new();
    visit_pod_references(spec, &mut |vertex_type, _| referenced.push(vertex_type));
    for (vertex_type, resource) in REFERENCE_TYPES {
        if referenced.contains(&vertex_type) {
            return Some(resource);
        }
    }

    if !list(spec, "/resourceClaims").is_empty() {
        return Some("resourceclaims");
    }
    list(spec, "/volumes").iter().find_map(volume_api_reference)
}

fn volume_api_reference(volume: &Value) -> Option<&'static str> {
    let (field, description) = API_VOLUME_TYPES.into_iter().find(|(field, _)| !volume[*field].is_null())?;

    // The downward API references no other API object.
    if field == "projected" && list(volume, "/projected/sources").iter().all(is_downward_api_only) {
        return None;
    }
    Some(description)
}

fn is_downward_api_only(source: &Value) -> bool {
    let Some(fields) = source.as_object() else { return false };
    fields.iter().all(|(key, value)| key == "downwardAPI" || value.is_null())
}
