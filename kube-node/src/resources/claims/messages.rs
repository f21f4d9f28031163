//! The protobuf messages of the DRA plugin and health APIs, which are identical in all supported versions.

use std::collections::HashMap;

/// The request of `NodePrepareResources` and `NodeUnprepareResources`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NodeResourcesRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) claims: Vec<Claim>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Claim {
    #[prost(string, tag = "1")]
    pub(super) namespace: String,
    #[prost(string, tag = "2")]
    pub(super) uid: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
}

/// The response of `NodePrepareResources`: a result for each claim, by claim UID.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NodePrepareResourcesResponse {
    #[prost(map = "string, message", tag = "1")]
    pub(super) claims: HashMap<String, NodePrepareResourceResponse>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NodePrepareResourceResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) devices: Vec<Device>,
    /// The reason why preparing the claim failed, or empty on success.
    #[prost(string, tag = "2")]
    pub(super) error: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Device {
    /// The claim's requests that this device satisfies. Empty means all requests.
    #[prost(string, repeated, tag = "1")]
    pub(super) request_names: Vec<String>,
    #[prost(string, tag = "2")]
    pub(super) pool_name: String,
    #[prost(string, tag = "3")]
    pub(super) device_name: String,
    #[prost(string, repeated, tag = "4")]
    pub(super) cdi_device_ids: Vec<String>,
}

/// The response of `NodeUnprepareResources`: a result for each claim, by claim UID.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NodeUnprepareResourcesResponse {
    #[prost(map = "string, message", tag = "1")]
    pub(super) claims: HashMap<String, NodeUnprepareResourceResponse>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NodeUnprepareResourceResponse {
    #[prost(string, tag = "1")]
    pub(super) error: String,
}

/// One message of the `NodeWatchResources` stream.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct NodeWatchResourcesResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) devices: Vec<DeviceHealth>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct DeviceHealth {
    #[prost(message, optional, tag = "1")]
    pub(super) device: Option<DeviceIdentifier>,
    /// 1 for healthy, 2 for unhealthy, and otherwise unknown.
    #[prost(int32, tag = "2")]
    pub(super) health: i32,
    /// How long the report is valid. A default applies unless this is positive.
    #[prost(int64, tag = "4")]
    pub(super) health_check_timeout_seconds: i64,
    #[prost(string, tag = "5")]
    pub(super) message: String,
}

impl DeviceHealth {
    pub(super) const HEALTHY: i32 = 1;
    pub(super) const UNHEALTHY: i32 = 2;
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(super) struct DeviceIdentifier {
    #[prost(string, tag = "1")]
    pub(super) pool_name: String,
    #[prost(string, tag = "2")]
    pub(super) device_name: String,
}
