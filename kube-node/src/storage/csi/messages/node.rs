//! Protobuf messages of the CSI `Node` service.

use prost::Message;

use super::{CapacityRange, StringMap, Topology, VolumeCapability};

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct NodeStageVolumeRequest {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(in crate::storage::csi) publish_context: StringMap,
    #[prost(string, tag = "3")]
    pub(in crate::storage::csi) staging_target_path: String,
    #[prost(message, optional, tag = "4")]
    pub(in crate::storage::csi) capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub(in crate::storage::csi) secrets: StringMap,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(in crate::storage::csi) volume_context: StringMap,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct NodePublishVolumeRequest {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(in crate::storage::csi) publish_context: StringMap,
    #[prost(string, tag = "3")]
    pub(in crate::storage::csi) staging_target_path: String,
    #[prost(string, tag = "4")]
    pub(in crate::storage::csi) target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(in crate::storage::csi) capability: Option<VolumeCapability>,
    #[prost(bool, tag = "6")]
    pub(in crate::storage::csi) readonly: bool,
    #[prost(btree_map = "string, string", tag = "7")]
    pub(in crate::storage::csi) secrets: StringMap,
    #[prost(btree_map = "string, string", tag = "8")]
    pub(in crate::storage::csi) volume_context: StringMap,
}

/// The request of `NodeUnstageVolume`, `NodeUnpublishVolume` and `NodeGetVolumeStats`.
#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct VolumePathRequest {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) volume_id: String,
    #[prost(string, tag = "2")]
    pub(in crate::storage::csi) path: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct NodeGetVolumeStatsResponse {
    #[prost(message, repeated, tag = "1")]
    pub(in crate::storage::csi) usage: Vec<VolumeUsage>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct VolumeUsage {
    #[prost(int64, tag = "1")]
    pub(in crate::storage::csi) available: i64,
    #[prost(int64, tag = "2")]
    pub(in crate::storage::csi) total: i64,
    #[prost(int64, tag = "3")]
    pub(in crate::storage::csi) used: i64,
    #[prost(int32, tag = "4")]
    pub(in crate::storage::csi) unit: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct NodeExpandVolumeRequest {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) volume_id: String,
    #[prost(string, tag = "2")]
    pub(in crate::storage::csi) volume_path: String,
    #[prost(message, optional, tag = "3")]
    pub(in crate::storage::csi) capacity_range: Option<CapacityRange>,
    #[prost(string, tag = "4")]
    pub(in crate::storage::csi) staging_target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(in crate::storage::csi) capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(in crate::storage::csi) secrets: StringMap,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::storage::csi) struct NodeGetInfoResponse {
    #[prost(string, tag = "1")]
    pub(in crate::storage::csi) node_id: String,
    #[prost(int64, tag = "2")]
    pub(in crate::storage::csi) max_volumes_per_node: i64,
    #[prost(message, optional, tag = "3")]
    pub(in crate::storage::csi) accessible_topology: Option<Topology>,
}
