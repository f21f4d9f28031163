//! What a node may do with pods: show its static ones, and say how its own are.

use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::Write;
use crate::policy::admission::Operation;
use crate::policy::auth::{What, of_pod};

const MIRROR: &str = "kubernetes.io/config.mirror";
/// Volumes that reach for something in the cluster, and what that is.
const REACHING: [(&str, &str); 8] = [
    ("configMap", "configmaps (via configmap volumes)"),
    ("secret", "secrets (via secret volumes)"),
    ("csi", "csidrivers (via CSI volumes)"),
    ("glusterfs", "endpoints (via glusterFS volumes)"),
    ("persistentVolumeClaim", "persistentvolumeclaims"),
    ("ephemeral", "persistentvolumeclaims (via ephemeral volumes)"),
    ("azureFile", "secrets (via azureFile volumes)"),
    ("projected", "projected volumes"),
];

impl Write<'_> {
    pub(super) async fn pod(&self) -> Result<()> {
        match (self.review.operation, self.object) {
            (Operation::Delete, _) => self.own_pod("delete"),
            (Operation::Create, Some(pod)) => self.mirror(pod).await,
            _ => self.refuse(format!(
                "unexpected operation \"UPDATE\", node {:?} can only create and delete mirror pods",
                self.node
            )),
        }
    }

    /// Refuses to do something to a pod that is elsewhere.
    pub(super) fn own_pod(&self, verb: &str) -> Result<()> {
        if self.old.is_some_and(|pod| text(pod, "/spec/nodeName") == self.node) {
            return Ok(());
        }
        self.refuse(format!("node {:?} can only {verb} pods with spec.nodeName set to itself", self.node))
    }

    /// An eviction says only by its name which pod it is about.
    pub(super) async fn eviction(&self) -> Result<()> {
        if self.review.operation == Operation::Delete {
            return self.own_pod("evict");
        }
        let name = self.review.name;
        let pod = self.lookup.get("", "pods", self.review.namespace, name).await?;
        let pod = pod.ok_or_else(|| Error::NotFound(Target::new("", "pods", name)))?;
        let (node, review, object, lookup) = (self.node, self.review, self.object, self.lookup);
        Write { node, review, object, old: Some(&pod), lookup }.own_pod("evict")
    }

    pub(super) fn pod_status(&self) -> Result<()> {
        let node = self.node;
        if self.old.is_none_or(|pod| text(pod, "/spec/nodeName") != node) {
            let detail = "can only update pod status for pods with spec.nodeName set to itself";
            return self.refuse(format!("node {node:?} {detail}"));
        }
        for (pointer, what) in [
            ("/metadata/labels", "labels through pod status"),
            ("/status/resourceClaimStatuses", "resource claim statues"),
            ("/status/extendedResourceClaimStatus", "extended resource claim status"),
        ] {
            let value =
                |pod: Option<&Value>| pod.and_then(|pod| pod.at(pointer)).filter(|v| !is_empty(v)).cloned();
            if value(self.object) != value(self.old) {
                return self.refuse(format!("node {node:?} cannot update {what}"));
            }
        }
        Ok(())
    }

    /// Lets a node show a static pod, which belongs to it and reaches for nothing in the cluster.
    async fn mirror(&self, pod: &Value) -> Result<()> {
        let node = self.node;
        let only = |detail: &str| self.refuse(format!("node {node:?} can only create pods with {detail}"));
        if pod.at("/metadata/annotations").and_then(|all| all.get(MIRROR)).is_none() {
            let detail =
                format!("pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods");
            return self.refuse(detail);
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
                .refuse(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
        }
        let found = self.lookup.get("", "nodes", "", node).await?;
        let found = found.ok_or_else(|| Error::NotFound(Target::new("", "nodes", node)))?;
        let (uid, actual) = (text(owner, "/uid"), meta(&found, "uid"));
        if uid != actual {
            return self.refuse(format!("node {node} UID mismatch: expected {uid} got {actual}"));
        }
        match reaches_for(&pod["spec"]) {
            Some(what) => self.refuse(format!("node {node:?} can not create pods that reference {what}")),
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

/// What in the cluster a pod would need.
fn reaches_for(spec: &Value) -> Option<&'static str> {
    /// Of several the first is named.
    const NEEDS: [(What, &str); 5] = [
        (What::Account, "serviceaccounts"),
        (What::Secret, "secrets"),
        (What::ConfigMap, "configmaps"),
        (What::Claim, "persistentvolumeclaims"),
        (What::ResourceClaim, "resourceclaims"),
    ];
    let mut needed = Vec::new();
    of_pod(spec, &mut |what, _| needed.push(what));
    let mut found = NEEDS.iter().find(|(what, _)| needed.contains(what)).map(|(_, name)| *name);
    let list = |key: &str| spec.get(key).and_then(Value::as_array).into_iter().flatten();
    found = found.or_else(|| list("resourceClaims").next().map(|_| "resourceclaims"));
    found.or_else(|| list("volumes").find_map(volume_reaches_for))
}

fn volume_reaches_for(volume: &Value) -> Option<&'static str> {
    let (key, what) = REACHING.iter().find(|(key, _)| volume.get(key).is_some_and(|of| !of.is_null()))?;
    if *key != "projected" {
        return Some(what);
    }
    // What a pod is told about itself needs nobody.
    let mut sources = volume["projected"]["sources"].as_array().into_iter().flatten();
    let is_own = |source: &Value| {
        source.as_object().is_some_and(|of| of.iter().all(|(k, v)| k == "downwardAPI" || v.is_null()))
    };
    sources.any(|source| !is_own(source)).then_some(what)
}
