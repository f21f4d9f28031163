//! Protobuf messages of the CSI `Controller` service.

use prost::Message;

use super::{CapacityRange, Empty, StringMap, Topology, VolumeCapability};

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct CreateVolumeRequest {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) name: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::storage::csi) capacity_range: Option<CapacityRange>,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::storage::csi) capabilities: Vec<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(in crate::storage::csi) parameters: StringMap,
    #[prost(message, optional, tag = "6")]
    pub(in crate::storage::csi) content_source: Option<Empty>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct CreateVolumeResponse {
    #[prost(message, optional, tag = "1")]
    pub(in crate::storage::csi) volume: Option<Volume>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct Volume {
    #[prost(int64, tag = "1")]
    pub(in crate::storage::csi) capacity_bytes: i64,
    #[prost(string, tag = "2")]
    pub(in crate::storage::csi) volume_id: String,
    #[prost(message, repeated, tag = "5")]
    pub(in crate::storage::csi) accessible_topology: Vec<Topology>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct DeleteVolumeRequest {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) volume_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct ValidateVolumeCapabilitiesRequest {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) volume_id: String,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::storage::csi) capabilities: Vec<VolumeCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct ValidateVolumeCapabilitiesResponse {
    #[prost(message, optional, tag = "1")]
    pub(in crate::storage::csi) confirmed: Option<ConfirmedCapabilities>,
    #[prost(string, tag = "2")]
    pub(in crate::storage::csi) message: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct ConfirmedCapabilities {
    #[prost(message, repeated, tag = "2")]
    pub(in crate::storage::csi) capabilities: Vec<VolumeCapability>,
}
