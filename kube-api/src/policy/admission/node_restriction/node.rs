//! `NodeRestriction` rules for a kubelet's writes to its own Node object.

use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::KubeletWriteRequest;
use crate::policy::admission::Operation;

/// The labels in Kubernetes' reserved domains that a kubelet may set.
const KUBELET_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];
/// The label prefix that a kubelet may never set.
const RESTRICTED_PREFIX: &str = "node-restriction.kubernetes.io";
const KUBELET_PREFIXES: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

impl KubeletWriteRequest<'_> {
    pub(super) fn admit_node(&self) -> Result<()> {
        let node = self.node;
        let name = self.review.name;
        if name != node {
            return self.forbid(format!("node {node:?} is not allowed to modify node {name:?}"));
        }
        let Some(object) = self.object else { return self.admit_node_delete() };
        let source = object.at("/spec/configSource").filter(|source| !source.is_null());
        let old_source = self.old.and_then(|old| old.at("/spec/configSource"));
        if source.is_some() && source != old_source {
            return self.forbid(format!("node {node:?} is not allowed to set configSource"));
        }
        let forbidden = forbidden_labels(object, self.old);
        if self.review.operation == Operation::Create {
            if forbidden.is_empty() {
                return Ok(());
            }
            let detail = format!("node {node:?} is not allowed to set the following labels: {forbidden}");
            return self.forbid(detail);
        }
        for (field, pointer) in [("taints", "/spec/taints"), ("ownerReferences", "/metadata/ownerReferences")]
        {
            if items(Some(object), pointer) != items(self.old, pointer) {
                return self.forbid(format!("node {node:?} is not allowed to modify {field}"));
            }
        }
        if forbidden.is_empty() {
            return Ok(());
        }
        self.forbid(format!("is not allowed to modify labels: {forbidden}"))
    }
}

impl KubeletWriteRequest<'_> {
    /// Checks a node's deletion of itself, which the default roles do not permit anyway. Rejects it if
    /// re-registering would shed a taint or label that the kubelet may not remove.
    fn admit_node_delete(&self) -> Result<()> {
        let taints = items(self.old, "/spec/taints").iter().map(|taint| text(taint, "/key"));
        let labels = self.old.and_then(|old| old.at("/metadata/labels")?.as_object());
        let labels = labels.into_iter().flat_map(|labels| labels.keys()).map(String::as_str);
        // Taints that Kubernetes itself adds and removes according to the node's conditions do not count as
        // protected.
        let mut protected = taints
            .filter(|key| !key.starts_with("node.kubernetes.io/"))
            .chain(labels.filter(|key| is_in_domain(label_prefix(key), RESTRICTED_PREFIX)));
        match protected.next() {
            Some(protected) => self
                .forbid(format!("node {:?} is not allowed to delete itself: it has {protected}", self.node)),
            None => Ok(()),
        }
    }
}

fn items<'v>(object: Option<&'v Value>, pointer: &str) -> &'v [Value] {
    let list = object.and_then(|object| object.at(pointer)).and_then(Value::as_array);
    list.map_or(&[], Vec::as_slice)
}

/// Returns the changed labels that a kubelet may not set, because they could attract workloads that are not
/// meant for the node.
fn forbidden_labels(object: &Value, old: Option<&Value>) -> String {
    let label = |object: Option<&Value>, key: &str| object?.at("/metadata/labels")?.get(key).cloned();
    let labels = [Some(object), old].into_iter().flatten();
    let keys = labels.filter_map(|object| object.at("/metadata/labels")?.as_object()).flat_map(|l| l.keys());
    let differs = |key: &&String| label(Some(object), key) != label(old, key);
    let mut forbidden: Vec<&str> =
        keys.filter(differs).map(String::as_str).filter(|key| !is_kubelet_settable(key)).collect();
    forbidden.sort_unstable();
    forbidden.dedup();
    forbidden.join(", ")
}

fn label_prefix(key: &str) -> &str {
    key.split_once('/').map_or("", |(prefix, _)| prefix)
}

fn is_in_domain(prefix: &str, root: &str) -> bool {
    prefix.strip_suffix(root).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_kubelet_settable(key: &str) -> bool {
    let in_domain = |root: &str| is_in_domain(label_prefix(key), root);
    if in_domain(RESTRICTED_PREFIX) {
        return false;
    }
    !(in_domain("kubernetes.io") || in_domain("k8s.io"))
        || KUBELET_LABELS.contains(&key)
        || KUBELET_PREFIXES.into_iter().any(in_domain)
}
