//! The subset of CSI v1 protobuf messages and fields that this crate uses. Enums are represented by their numbers.

mod controller;
mod node;

use std::collections::BTreeMap;

use prost::Message;

pub(super) use self::controller::{
    ConfirmedCapabilities, CreateVolumeRequest, CreateVolumeResponse, DeleteVolumeRequest,
    ValidateVolumeCapabilitiesRequest, ValidateVolumeCapabilitiesResponse, Volume,
};
pub(super) use self::node::{
    NodeExpandVolumeRequest, NodeGetInfoResponse, NodeGetVolumeStatsResponse, NodePublishVolumeRequest,
    NodeStageVolumeRequest, VolumePathRequest, VolumeUsage,
};

type StringMap = BTreeMap<String, String>;

// The service capabilities of a plugin.
pub(super) const CONTROLLER_SERVICE: i32 = 1;
pub(super) const VOLUME_ACCESSIBILITY_CONSTRAINTS: i32 = 2;

/// The expansion capability of a plugin that can expand volumes while they are published.
pub(super) const ONLINE_EXPANSION: i32 = 1;

// The RPC capabilities of the CSI `Node` service.
pub(super) const STAGE_UNSTAGE_VOLUME: i32 = 1;
pub(super) const GET_VOLUME_STATS: i32 = 2;
pub(super) const EXPAND_VOLUME: i32 = 3;
pub(super) const SINGLE_NODE_MULTI_WRITER: i32 = 5;
pub(super) const VOLUME_MOUNT_GROUP: i32 = 6;

/// The units of a [`VolumeUsage`] entry.
pub(super) const BYTES: i32 = 1;
pub(super) const INODES: i32 = 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Empty {}

/// Any message whose only field is an enum.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EnumWrapperMessage {
    #[prost(int32, tag = "1")]
    pub(super) value: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PluginInfo {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) vendor_version: String,
}

/// The capabilities of the plugin, of its `Controller` service or of its `Node` service.
#[derive(Clone, PartialEq, Message)]
pub(super) struct CapabilitiesResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) capabilities: Vec<ServiceCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ServiceCapability {
    #[prost(message, optional, tag = "1")]
    pub(super) kind: Option<EnumWrapperMessage>,
    #[prost(message, optional, tag = "2")]
    pub(super) volume_expansion: Option<EnumWrapperMessage>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct VolumeCapability {
    #[prost(message, optional, tag = "1")]
    pub(super) block: Option<Empty>,
    #[prost(message, optional, tag = "2")]
    pub(super) mount: Option<MountVolume>,
    #[prost(message, optional, tag = "3")]
    pub(super) access_mode: Option<EnumWrapperMessage>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct MountVolume {
    #[prost(string, tag = "1")]
    pub(super) fs_type: String,
    #[prost(string, repeated, tag = "2")]
    pub(super) mount_flags: Vec<String>,
    #[prost(string, tag = "3")]
    pub(super) volume_mount_group: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct CapacityRange {
    #[prost(int64, tag = "1")]
    pub(super) required_bytes: i64,
    #[prost(int64, tag = "2")]
    pub(super) limit_bytes: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Topology {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(super) segments: StringMap,
}
