//! What a node may change about itself.

use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::Write;
use crate::policy::admission::Operation;

/// Labels of Kubernetes' own that a node may have from its agent.
const LABELS: [&str; 11] = [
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
/// Labels that no node has from its agent.
const RESTRICTED: &str = "node-restriction.kubernetes.io";
const PREFIXES: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

impl Write<'_> {
    pub(super) fn own_node(&self) -> Result<()> {
        let (node, name) = (self.node, self.review.name);
        if name != node {
            return self.refuse(format!("node {node:?} is not allowed to modify node {name:?}"));
        }
        let Some(object) = self.object else { return self.own_end() };
        let source = object.at("/spec/configSource").filter(|source| !source.is_null());
        let old_source = self.old.and_then(|old| old.at("/spec/configSource"));
        if source.is_some() && source != old_source {
            return self.refuse(format!("node {node:?} is not allowed to set configSource"));
        }
        let forbidden = forbidden(object, self.old);
        if self.review.operation == Operation::Create {
            if forbidden.is_empty() {
                return Ok(());
            }
            let detail = format!("node {node:?} is not allowed to set the following labels: {forbidden}");
            return self.refuse(detail);
        }
        for (what, pointer) in [("taints", "/spec/taints"), ("ownerReferences", "/metadata/ownerReferences")]
        {
            if items(Some(object), pointer) != items(self.old, pointer) {
                return self.refuse(format!("node {node:?} is not allowed to modify {what}"));
            }
        }
        if forbidden.is_empty() {
            return Ok(());
        }
        self.refuse(format!("is not allowed to modify labels: {forbidden}"))
    }
}

impl Write<'_> {
    /// Nodes may delete themselves only where somebody lets them (Kubernetes' own roles do not), and then not if they could come again
    /// without something that they may not take away.
    fn own_end(&self) -> Result<()> {
        let taints = items(self.old, "/spec/taints").iter().map(|taint| text(taint, "/key"));
        let labels = self.old.and_then(|old| old.at("/metadata/labels")?.as_object());
        let labels = labels.into_iter().flat_map(|labels| labels.keys()).map(String::as_str);
        // Kubernetes itself sets and removes these taints with the node's state.
        let mut kept = taints
            .filter(|key| !key.starts_with("node.kubernetes.io/"))
            .chain(labels.filter(|key| is_below(prefix(key), RESTRICTED)));
        match kept.next() {
            Some(kept) => {
                self.refuse(format!("node {:?} is not allowed to delete itself: it has {kept}", self.node))
            }
            None => Ok(()),
        }
    }
}

fn items<'v>(object: Option<&'v Value>, pointer: &str) -> &'v [Value] {
    let list = object.and_then(|object| object.at(pointer)).and_then(Value::as_array);
    list.map_or(&[], Vec::as_slice)
}

/// The labels that differ and that a node may not decide: they could steer work to it that is not meant for it.
fn forbidden(object: &Value, old: Option<&Value>) -> String {
    let label = |object: Option<&Value>, key: &str| object?.at("/metadata/labels")?.get(key).cloned();
    let labels = [Some(object), old].into_iter().flatten();
    let keys = labels.filter_map(|object| object.at("/metadata/labels")?.as_object()).flat_map(|l| l.keys());
    let differs = |key: &&String| label(Some(object), key) != label(old, key);
    let mut forbidden: Vec<&str> =
        keys.filter(differs).map(String::as_str).filter(|key| !is_free(key)).collect();
    forbidden.sort_unstable();
    forbidden.dedup();
    forbidden.join(", ")
}

fn prefix(key: &str) -> &str {
    key.split_once('/').map_or("", |(prefix, _)| prefix)
}

fn is_below(prefix: &str, root: &str) -> bool {
    prefix.strip_suffix(root).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_free(key: &str) -> bool {
    let below = |root: &str| is_below(prefix(key), root);
    if below(RESTRICTED) {
        return false;
    }
    !(below("kubernetes.io") || below("k8s.io")) || LABELS.contains(&key) || PREFIXES.into_iter().any(below)
}
