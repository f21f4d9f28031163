//! Decides in which order the objects are sent, so that the verdicts do not depend on the order of the input.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeBounds;

use serde_json::Value;

use super::manifests::Manifest;
use super::object;

/// The groups of objects, in order. Within a group, the order of the input holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Namespaces and CRDs.
    Scopes,
    /// LimitRanges and quotas.
    Limits,
    /// The objects of a kind that a policy takes as its parameters.
    Params,
    /// Policies and their bindings.
    Policies,
    /// ServiceAccounts and classes, and Services that ask for an address or a port that another might be given.
    Referenced,
    Other,
    /// Workloads are last, because their controllers use a claim or a pod that exists.
    Workloads,
}

/// Identifies an object in a cluster, whatever its API version.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    group: String,
    kind: String,
    namespace: String,
    name: String,
}

impl Identity {
    pub(super) fn of(object: &Value, default_namespace: &str) -> Self {
        let (group, kind) = object::group_kind(object);
        let is_cluster_scoped = matches!(kind, "Namespace" | "CustomResourceDefinition") || is_class(object);
        let namespace = if is_cluster_scoped { "" } else { object::namespace(object, default_namespace) };

        Self {
            group: group.to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: object::name(object).to_owned(),
        }
    }
}

/// The objects of the input, in the order in which they are sent.
#[derive(Debug)]
pub(super) struct Order<'m> {
    stages: BTreeMap<Stage, Vec<&'m Manifest>>,
    /// The last definition of each named object.
    definitions: HashMap<Identity, &'m Manifest>,
    namespaces_with_quota: HashSet<&'m str>,
    default_namespace: &'m str,
}

impl<'m> Order<'m> {
    pub(super) fn new(manifests: &'m [Manifest], default_namespace: &'m str) -> Self {
        let param_kinds: HashSet<_> =
            manifests.iter().filter_map(|manifest| object::param_kind(&manifest.object)).collect();

        let mut stages = BTreeMap::<_, Vec<_>>::new();
        let mut definitions = HashMap::new();
        let mut namespaces_with_quota = HashSet::new();
        for manifest in manifests {
            let object = &manifest.object;
            stages.entry(stage(object, &param_kinds)).or_default().push(manifest);

            // An object with only a `generateName` replaces no other.
            if !object::name(object).is_empty() {
                definitions.insert(Identity::of(object, default_namespace), manifest);
            }
            if object::group_kind(object) == ("", "ResourceQuota") {
                namespaces_with_quota.insert(object::namespace(object, default_namespace));
            }
        }
        Self { stages, definitions, namespaces_with_quota, default_namespace }
    }

    /// Returns the objects of a range of stages.
    pub(super) fn stages(&self, range: impl RangeBounds<Stage>) -> Vec<&'m Manifest> {
        self.stages.range(range).flat_map(|(_, manifests)| manifests).copied().collect()
    }

    /// Returns the last object of the input that has the identity of `object`.
    pub(super) fn definition(&self, object: &Value) -> Option<&'m Manifest> {
        self.definitions.get(&Identity::of(object, self.default_namespace)).copied()
    }

    /// Returns whether the input has a ResourceQuota in the namespace of `object`.
    pub(super) fn has_quota(&self, object: &Value) -> bool {
        self.namespaces_with_quota.contains(object::namespace(object, self.default_namespace))
    }
}

/// Returns an object's stage. `param_kinds` has the API groups and kinds that policies take as parameters.
fn stage(object: &Value, param_kinds: &HashSet<(&str, &str)>) -> Stage {
    let stage = own_stage(object);

    // A policy's parameters move ahead of the policies, except for the kinds that have a fixed place: scopes and
    // limits are earlier already, policies take effect together, and workloads must be last.
    let is_movable = matches!(stage, Stage::Referenced | Stage::Other);
    if is_movable && param_kinds.contains(&object::group_kind(object)) { Stage::Params } else { stage }
}

/// Returns the stage of an object that is no policy's parameter. The cases exclude each other.
fn own_stage(object: &Value) -> Stage {
    if object::is_policy(object) || object::is_binding(object) {
        return Stage::Policies;
    }
    if object::is_workload(object) {
        return Stage::Workloads;
    }
    if is_class(object) {
        return Stage::Referenced;
    }

    match object::group_kind(object) {
        ("", "Namespace") | ("apiextensions.k8s.io", "CustomResourceDefinition") => Stage::Scopes,
        ("", "LimitRange" | "ResourceQuota") => Stage::Limits,
        ("", "ServiceAccount") => Stage::Referenced,
        ("", "Service") if requests_allocation(&object["spec"]) => Stage::Referenced,
        _ => Stage::Other,
    }
}

fn is_class(object: &Value) -> bool {
    matches!(
        object::group_kind(object),
        ("scheduling.k8s.io", "PriorityClass")
            | ("node.k8s.io", "RuntimeClass")
            | ("storage.k8s.io", "StorageClass")
            | ("networking.k8s.io", "IngressClass")
    )
}

/// Returns whether the spec of a Service asks for a particular cluster IP or node port.
fn requests_allocation(spec: &Value) -> bool {
    ["clusterIP", "clusterIPs", "healthCheckNodePort"].iter().any(|field| !spec[field].is_null())
        || object::items(&spec["ports"]).iter().any(|port| !port["nodePort"].is_null())
}
