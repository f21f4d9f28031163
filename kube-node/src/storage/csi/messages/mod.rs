//! The subset of CSI v1 protobuf messages, fields and enum values that this crate uses.
//!
//! As in generated code, a message holds an enum as its number, since a peer may send a value that is not listed here.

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

/// CSI's `PluginCapability.Service.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum PluginCapability {
    ControllerService = 1,
    VolumeAccessibilityConstraints = 2,
}

/// CSI's `PluginCapability.VolumeExpansion.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum VolumeExpansion {
    /// Volumes can be expanded while they are published.
    Online = 1,
}

/// CSI's `ControllerServiceCapability.RPC.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum ControllerCapability {
    CreateDeleteVolume = 1,
    SingleNodeMultiWriter = 13,
}

/// CSI's `NodeServiceCapability.RPC.Type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum NodeCapability {
    StageUnstageVolume = 1,
    GetVolumeStats = 2,
    ExpandVolume = 3,
    SingleNodeMultiWriter = 5,
    VolumeMountGroup = 6,
}

/// CSI's `VolumeCapability.AccessMode.Mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum CsiAccessMode {
    Unknown = 0,
    SingleNodeWriter = 1,
    SingleNodeReaderOnly = 2,
    MultiNodeReaderOnly = 3,
    MultiNodeSingleWriter = 4,
    MultiNodeMultiWriter = 5,
    SingleNodeSingleWriter = 6,
    SingleNodeMultiWriter = 7,
}

/// The unit of a [`VolumeUsage`] entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum UsageUnit {
    Bytes = 1,
    Inodes = 2,
}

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
