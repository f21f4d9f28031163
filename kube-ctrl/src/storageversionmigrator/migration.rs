//! The kind. It is written here since `k8s-openapi` has this version of it only for some releases, among which users choose.

use crate::recent::kind;
use crate::runner::{Kind, Object};
use k8s_openapi::ClusterResourceScope;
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

    /// The object in the version that it was read in.
    pub(super) fn into_served(self) -> Object {
        match self.types == Some(TypeMeta::resource::<Beta>()) {
            true => Beta(self).into(),
            false => Self { types: Some(TypeMeta::resource::<Self>()), ..self }.into(),
        }
    }

    /// What is migrated, as `plural.group`.
    pub(super) fn group_resource(&self) -> String {
        ["resource", "group"].map(|part| self.spec["resource"][part].as_str().unwrap_or_default()).join(".")
    }
}

/// The same in the version of Kubernetes 1.35 and 1.36.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Beta(pub(super) Migration);

kind!(Migration: "storagemigration.k8s.io" / "v1", "StorageVersionMigration", "storageversionmigrations", ClusterResourceScope, metadata);
kind!(Beta: "storagemigration.k8s.io" / "v1beta1", "StorageVersionMigration", "storageversionmigrations", ClusterResourceScope, 0.metadata);
