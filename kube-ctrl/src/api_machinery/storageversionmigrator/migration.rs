//! The StorageVersionMigration kind. It is defined here because `k8s-openapi` has this API version only for
//! some of the Kubernetes releases that users can select.

use crate::runner::Object;
use crate::runner::recent_kinds::kind;
use k8s_openapi::ClusterResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::core::TypeMeta;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StorageVersionMigration {
    #[serde(flatten)]
    pub(super) types: Option<TypeMeta>,
    pub(super) metadata: ObjectMeta,
    pub(super) spec: StorageVersionMigrationSpec,
    pub(super) status: StorageVersionMigrationStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StorageVersionMigrationSpec {
    /// The resource whose objects are rewritten.
    resource: GroupResource,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct GroupResource {
    /// The API group, which is absent or empty for the core group.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    /// The resource's plural name.
    resource: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct StorageVersionMigrationStatus {
    pub(super) conditions: Vec<Condition>,
    /// The resourceVersion at which the migration started. Objects written later need no migration.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) resource_version: String,
}

impl StorageVersionMigration {
    pub(super) fn has_condition(&self, condition: &str) -> bool {
        self.status.conditions.iter().any(|existing| existing.type_ == condition && existing.status == "True")
    }

    /// Wraps the StorageVersionMigration for an update request, in the API version in which it was read.
    pub(super) fn into_served(self) -> Object {
        if self.types == Some(TypeMeta::resource::<StorageVersionMigrationV1beta1>()) {
            StorageVersionMigrationV1beta1(self).into()
        } else {
            Self { types: Some(TypeMeta::resource::<Self>()), ..self }.into()
        }
    }

    /// Returns the resource to migrate, as `plural.group`.
    pub(super) fn group_resource(&self) -> String {
        let GroupResource { group, resource } = &self.spec.resource;
        format!("{resource}.{}", group.as_deref().unwrap_or_default())
    }
}

/// A StorageVersionMigration in `v1beta1`, the API version of Kubernetes 1.35 and 1.36.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct StorageVersionMigrationV1beta1(pub(super) StorageVersionMigration);

kind!(StorageVersionMigration: "storagemigration.k8s.io" / "v1", "StorageVersionMigration", "storageversionmigrations", ClusterResourceScope, metadata);
kind!(StorageVersionMigrationV1beta1: "storagemigration.k8s.io" / "v1beta1", "StorageVersionMigration", "storageversionmigrations", ClusterResourceScope, 0.metadata);
