//! The identity of a pod's controller.

use std::fmt;

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Node;
use kube_sched::PodInfo;
use serde_json::Value;

use super::object;

/// Identifies the controller of a pod. Displays as `Kind namespace/name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct OwnerKey {
    pub(super) namespace: String,
    /// The kind, followed by its API group unless it is built in.
    pub(super) kind: String,
    pub(super) name: String,
}

impl OwnerKey {
    /// Returns the controller of a pod, if it has one.
    pub(super) fn of_pod(pod: &PodInfo) -> Option<Self> {
        let owners = pod.template.metadata.owner_references.as_deref()?;
        let owner = owners.iter().find(|owner| owner.controller == Some(true))?;

        // A custom kind can have the name of a built-in one, as OpenKruise's StatefulSet does.
        let kind = match owner.api_version.split_once('/') {
            Some((group, _)) if !matches!(group, "apps" | "batch") => format!("{}.{group}", owner.kind),
            _ => owner.kind.clone(),
        };
        Some(Self { namespace: pod.namespace().to_owned(), kind, name: owner.name.clone() })
    }

    /// Returns the key that the pods of a built-in workload have.
    pub(super) fn of_workload(workload: &Value) -> Self {
        Self {
            namespace: object::namespace(workload).to_owned(),
            kind: object::kind(workload).to_owned(),
            name: object::name(workload).to_owned(),
        }
    }

    pub(super) fn is_stateful_set(&self) -> bool {
        self.kind == StatefulSet::KIND
    }

    pub(super) fn is_job(&self) -> bool {
        self.kind == Job::KIND
    }

    /// Returns whether the owner's pods belong to their nodes, as DaemonSet pods and static pods do.
    pub(super) fn is_per_node(&self) -> bool {
        self.kind == DaemonSet::KIND || self.kind == Node::KIND
    }
}

impl fmt::Display for OwnerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}
