//! The kinds that more than one component encodes or decodes.

use k8s_openapi::api::{
    authentication, coordination, core, discovery, networking, policy, resource, storage,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Result, Value};

use crate::{from_str, to_string};

/// Makes rustc compile these instances in this crate. Nothing reads it, so the linker drops those that are not used.
pub static INSTANCES: &[fn(&str) -> Result<String>] = &[
    round_trip::<Value>,
    round_trip::<authentication::v1::TokenRequest>,
    round_trip::<coordination::v1::Lease>,
    round_trip::<core::v1::ConfigMap>,
    round_trip::<core::v1::Namespace>,
    round_trip::<core::v1::Node>,
    round_trip::<core::v1::PersistentVolume>,
    round_trip::<core::v1::PersistentVolumeClaim>,
    round_trip::<core::v1::Pod>,
    round_trip::<core::v1::Secret>,
    round_trip::<core::v1::Service>,
    round_trip::<core::v1::ServiceAccount>,
    round_trip::<discovery::v1::EndpointSlice>,
    round_trip::<ObjectMeta>,
    round_trip::<networking::v1::NetworkPolicy>,
    round_trip::<networking::v1::ServiceCIDR>,
    round_trip::<policy::v1::PodDisruptionBudget>,
    round_trip::<resource::v1::DeviceClass>,
    round_trip::<resource::v1::ResourceClaim>,
    round_trip::<resource::v1::ResourceSlice>,
    round_trip::<storage::v1::CSIDriver>,
    round_trip::<storage::v1::CSINode>,
    round_trip::<storage::v1::CSIStorageCapacity>,
    round_trip::<storage::v1::StorageClass>,
    round_trip::<storage::v1::VolumeAttachment>,
    round_trip_via_value::<core::v1::Pod>,
];

fn round_trip<T: DeserializeOwned + Serialize>(text: &str) -> Result<String> {
    to_string(&from_str::<T>(text)?)
}

/// Also instantiates the serializer behind `serde_json::to_value` and `json!`.
fn round_trip_via_value<T: DeserializeOwned + Serialize>(text: &str) -> Result<String> {
    to_string(&serde_json::to_value(from_str::<T>(text)?)?)
}
