//! The state of the cluster that a restore is planned from.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::api::{ApiResource, ObjectMeta};

use super::ownership::UidMap;

#[derive(Debug, Default)]
pub(super) struct ClusterFacts {
    /// The objects that exist in the target namespace, by the index of their saved namesake.
    pub(super) live: HashMap<usize, ObjectMeta>,
    /// The resources that cannot be listed, each with the cause and remedy.
    pub(super) unavailable: HashMap<ApiResource, String>,
    /// The owners that were not saved and exist, such as cluster-scoped ones.
    pub(super) external_owners: UidMap,
    /// The owners that were not saved and cannot be looked up, by their saved UID, each with the cause.
    pub(super) unknown_owners: HashMap<String, String>,
    /// They are only listed for a restore under another name.
    pub(super) cluster_role_bindings: Vec<ClusterRoleBinding>,
    pub(super) volumes: VolumeFacts,
}

#[derive(Debug, Default)]
pub(super) struct VolumeFacts {
    /// All PVs, by name.
    pub(super) volumes: BTreeMap<String, PersistentVolume>,
    /// The PVCs of all namespaces.
    pub(super) claims: Vec<PersistentVolumeClaim>,
    /// The deleted volumes, oldest first, in the order of the trash's listing.
    pub(super) trash: Vec<TrashEntry>,
    /// The nodes whose trash could not be listed.
    pub(super) unreachable: BTreeSet<String>,
    /// The namespaces that are being deleted, among the original and the target.
    pub(super) terminating: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct TrashEntry {
    pub(super) volume: String,
    pub(super) node: String,
    /// Its last PVC as `NAMESPACE/NAME`, if that is recorded.
    pub(super) claim: Option<String>,
}
