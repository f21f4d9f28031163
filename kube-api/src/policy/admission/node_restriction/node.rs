//! `NodeRestriction` rules for a kubelet's writes to its own Node object.

use kube_api_schema::error::Result;
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Map, Value};

use super::KubeletWriteRequest;
use crate::policy::admission::Operation;
use crate::policy::admission::matching::labels;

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
/// The label domain in which a kubelet may never set labels.
const RESTRICTED_DOMAIN: &str = "node-restriction.kubernetes.io";
/// The reserved label domains in which a kubelet may set any label.
const KUBELET_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

impl KubeletWriteRequest<'_> {
    pub(super) fn admit_node(&self) -> Result<()> {
        let node = self.node;
        let name = self.review.name;
        if name != node {
            return self.forbid(format!("node {node:?} is not allowed to modify node {name:?}"));
        }

        let old = self.old.unwrap_or_default();
        let Some(new) = self.object else { return self.admit_node_delete(old) };

        if let Some(source) = new.at("/spec/configSource")
            && !source.is_null()
            && old.at("/spec/configSource") != Some(source)
        {
            return self.forbid(format!("node {node:?} is not allowed to set configSource"));
        }

        // A node may register with any taints and owners, but may not change them afterwards.
        let forbidden = forbidden_labels(new, old);
        if self.review.operation == Operation::Create {
            if forbidden.is_empty() {
                return Ok(());
            }
            let keys = forbidden.join(", ");
            let detail = format!("node {node:?} is not allowed to set the following labels: {keys}");
            return self.forbid(detail);
        }

        if list(new, "/spec/taints") != list(old, "/spec/taints") {
            return self.forbid(format!("node {node:?} is not allowed to modify taints"));
        }
        if list(new, "/metadata/ownerReferences") != list(old, "/metadata/ownerReferences") {
            return self.forbid(format!("node {node:?} is not allowed to modify ownerReferences"));
        }
        if !forbidden.is_empty() {
            return self.forbid(format!("is not allowed to modify labels: {}", forbidden.join(", ")));
        }
        Ok(())
    }

    /// Checks a node's deletion of itself, which the default roles do not permit anyway. Rejects it if
    /// re-registering would shed a taint or label that the kubelet may not remove.
    fn admit_node_delete(&self, stored: &Value) -> Result<()> {
        // Taints that Kubernetes itself adds and removes according to the node's conditions do not count as
        // protected.
        let protected_taints = list(stored, "/spec/taints")
            .iter()
            .map(|taint| text(taint, "/key"))
            .filter(|key| !key.starts_with("node.kubernetes.io/"));
        let protected_labels = label_keys(stored).filter(|key| is_in_domain(key, RESTRICTED_DOMAIN));

        if let Some(key) = protected_taints.chain(protected_labels).next() {
            return self
                .forbid(format!("node {:?} is not allowed to delete itself: it has {key}", self.node));
        }
        Ok(())
    }
}

/// Lists the changed labels that a kubelet may not set, because they could attract workloads that are not
/// meant for the node.
fn forbidden_labels<'n>(new: &'n Value, old: &'n Value) -> Vec<&'n str> {
    let mut forbidden: Vec<&str> = label_keys(new)
        .chain(label_keys(old))
        .filter(|key| labels(new).get(*key) != labels(old).get(*key))
        .filter(|key| !is_kubelet_settable(key))
        .collect();
    forbidden.sort_unstable();
    forbidden.dedup();
    forbidden
}

fn label_keys(node: &Value) -> impl Iterator<Item = &str> {
    labels(node).as_object().into_iter().flat_map(Map::keys).map(String::as_str)
}

/// Whether the prefix of a label key is `domain` or one of its subdomains.
fn is_in_domain(key: &str, domain: &str) -> bool {
    let Some((prefix, _)) = key.split_once('/') else { return false };
    prefix.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_kubelet_settable(key: &str) -> bool {
    if is_in_domain(key, RESTRICTED_DOMAIN) {
        return false;
    }

    let is_reserved = is_in_domain(key, "kubernetes.io") || is_in_domain(key, "k8s.io");
    !is_reserved
        || KUBELET_LABELS.contains(&key)
        || KUBELET_DOMAINS.iter().any(|domain| is_in_domain(key, domain))
}
