//! Kinds that became stable after Kubernetes 1.35. They are defined here because `k8s-openapi` has them only
//! for some of the versions that users can select.

use k8s_openapi::api::resource::v1::DeviceTaint;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope};
use serde::{Deserialize, Serialize};

/// The kinds that became stable after Kubernetes 1.35. Their absence from an API server is not logged as a warning.
pub(crate) const KINDS: [&str; 4] =
    ["ClusterTrustBundle", "DeviceTaintRule", "PodCertificateRequest", "StorageVersionMigration"];

/// Implements the resource traits for a type. The last argument is the path of its metadata field.
macro_rules! kind {
    ($type:ty: $group:literal / $version:literal, $kind:literal, $plural:literal, $scope:ty, $($metadata:tt).+) => {
        impl k8s_openapi::Resource for $type {
            const API_VERSION: &'static str = concat!($group, "/", $version);
            const GROUP: &'static str = $group;
            const KIND: &'static str = $kind;
            const VERSION: &'static str = $version;
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = $scope;
        }

        impl k8s_openapi::Metadata for $type {
            type Ty = ObjectMeta;

            fn metadata(&self) -> &ObjectMeta {
                &self.$($metadata).+
            }

            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.$($metadata).+
            }
        }
    };
}
pub(crate) use kind;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterTrustBundle {
    #[serde(flatten)]
    pub(crate) types: Option<kube::core::TypeMeta>,
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: TrustBundleSpec,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TrustBundleSpec {
    pub(crate) signer_name: String,
    pub(crate) trust_bundle: String,
}

/// A PodCertificateRequest with only its metadata. It must never be written to the API server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PodCertificateRequest {
    pub(crate) metadata: ObjectMeta,
}

/// A DeviceTaintRule with only the fields that the controller reads. It must never be written to the API server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DeviceTaintRule {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: DeviceTaintRuleSpec,
    pub(crate) status: DeviceTaintRuleStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DeviceTaintRuleSpec {
    pub(crate) device_selector: Option<DeviceTaintSelector>,
    pub(crate) taint: DeviceTaint,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DeviceTaintSelector {
    pub(crate) driver: Option<String>,
    pub(crate) pool: Option<String>,
    pub(crate) device: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DeviceTaintRuleStatus {
    pub(crate) conditions: Vec<Condition>,
}

kind!(ClusterTrustBundle: "certificates.k8s.io" / "v1", "ClusterTrustBundle", "clustertrustbundles", ClusterResourceScope, metadata);
kind!(PodCertificateRequest: "certificates.k8s.io" / "v1", "PodCertificateRequest", "podcertificaterequests", NamespaceResourceScope, metadata);
kind!(DeviceTaintRule: "resource.k8s.io" / "v1", "DeviceTaintRule", "devicetaintrules", ClusterResourceScope, metadata);
