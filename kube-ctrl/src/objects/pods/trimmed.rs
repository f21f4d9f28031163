//! A trimmed Pod type for the shared cache, with only the fields that the built-in controllers read, under
//! their API names. The full type takes five kilobytes even when nearly all fields are absent.

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// An optional list, stored as a boxed slice to avoid spare capacity.
type OptionalBoxedSlice<T> = Option<Box<[T]>>;

/// A Pod with only the fields that the built-in controllers read. It must never be written to the API server,
/// which would drop the other fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Pod {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Option<PodSpec>,
    pub(crate) status: Option<PodStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) active_deadline_seconds: Option<i64>,
    pub(crate) affinity: Option<Box<core::Affinity>>,
    #[serde(deserialize_with = "null_as_empty")]
    pub(crate) containers: Box<[Container]>,
    pub(crate) ephemeral_containers: OptionalBoxedSlice<Container>,
    pub(crate) host_network: Option<bool>,
    pub(crate) hostname: Option<String>,
    pub(crate) image_pull_secrets: OptionalBoxedSlice<core::LocalObjectReference>,
    pub(crate) init_containers: OptionalBoxedSlice<Container>,
    pub(crate) node_name: Option<String>,
    pub(crate) overhead: Option<BTreeMap<String, Quantity>>,
    pub(crate) priority_class_name: Option<String>,
    pub(crate) resource_claims: OptionalBoxedSlice<core::PodResourceClaim>,
    pub(crate) resources: Option<Box<core::ResourceRequirements>>,
    pub(crate) subdomain: Option<String>,
    pub(crate) tolerations: Option<Cow<'static, [core::Toleration]>>,
    pub(crate) volumes: OptionalBoxedSlice<core::Volume>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Container {
    pub(crate) env: OptionalBoxedSlice<core::EnvVar>,
    pub(crate) env_from: OptionalBoxedSlice<core::EnvFromSource>,
    pub(crate) name: String,
    pub(crate) ports: OptionalBoxedSlice<core::ContainerPort>,
    pub(crate) resources: Option<core::ResourceRequirements>,
    pub(crate) restart_policy: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodStatus {
    pub(crate) conditions: OptionalBoxedSlice<core::PodCondition>,
    pub(crate) container_statuses: OptionalBoxedSlice<core::ContainerStatus>,
    pub(crate) extended_resource_claim_status: Option<Box<core::PodExtendedResourceClaimStatus>>,
    pub(crate) init_container_statuses: OptionalBoxedSlice<core::ContainerStatus>,
    pub(crate) phase: Option<String>,
    #[serde(rename = "podIP")]
    pub(crate) pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pub(crate) pod_ips: OptionalBoxedSlice<core::PodIP>,
    pub(crate) qos_class: Option<String>,
    pub(crate) reason: Option<String>,
    pub(crate) resource_claim_statuses: OptionalBoxedSlice<core::PodResourceClaimStatus>,
    pub(crate) start_time: Option<Time>,
}

fn null_as_empty<'de, D: serde::Deserializer<'de>>(list: D) -> Result<Box<[Container]>, D::Error> {
    Option::deserialize(list).map(Option::unwrap_or_default)
}

impl Resource for Pod {
    const API_VERSION: &'static str = core::Pod::API_VERSION;
    const GROUP: &'static str = core::Pod::GROUP;
    const KIND: &'static str = core::Pod::KIND;
    const VERSION: &'static str = core::Pod::VERSION;
    const URL_PATH_SEGMENT: &'static str = core::Pod::URL_PATH_SEGMENT;
    type Scope = NamespaceResourceScope;
}

impl Metadata for Pod {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
