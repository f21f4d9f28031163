//! The kind. It is written here since `k8s-openapi` has this version of it only for some releases, among which users choose.

use crate::runner::Kind;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::core::TypeMeta;
use kube::{Api, Client};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Migration {
    #[serde(flatten)]
    pub(super) types: Option<TypeMeta>,
    pub(super) metadata: ObjectMeta,
    pub(super) spec: serde_json::Value,
    pub(super) status: Status,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    pub(super) conditions: Vec<Condition>,
    /// What has been written since needs no migration.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) resource_version: String,
}

impl Migration {
    pub(super) fn is(&self, condition: &str) -> bool {
        self.status.conditions.iter().any(|known| known.type_ == condition && known.status == "True")
    }

    /// What is migrated, as `plural.group`.
    pub(super) fn group_resource(&self) -> String {
        ["resource", "group"].map(|part| self.spec["resource"][part].as_str().unwrap_or_default()).join(".")
    }
}

impl k8s_openapi::Resource for Migration {
    const API_VERSION: &'static str = "storagemigration.k8s.io/v1beta1";
    const GROUP: &'static str = "storagemigration.k8s.io";
    const KIND: &'static str = "StorageVersionMigration";
    const VERSION: &'static str = "v1beta1";
    const URL_PATH_SEGMENT: &'static str = "storageversionmigrations";
    type Scope = k8s_openapi::ClusterResourceScope;
}

impl k8s_openapi::Metadata for Migration {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl Kind for Migration {
    fn api(client: Client, _: &str) -> Api<Self> {
        Api::all(client)
    }
}
