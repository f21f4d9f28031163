//! The messages of CSI v1 that are spoken here, with the fields that are used. Enumerations are their numbers.

mod controller;
mod node;

use std::collections::BTreeMap;

use prost::Message;

pub(super) use self::controller::{
    Confirmed, CreateVolume, CreatedVolume, ValidateVolume, Validated, Volume, VolumeId,
};
pub(super) use self::node::{Expand, NodeInfo, Publish, Stage, Stats, Usage, VolumeAt};

type Map = BTreeMap<String, String>;

/// The RPC capabilities of the `Node` service.
pub(super) const STAGE_UNSTAGE_VOLUME: i32 = 1;
pub(super) const GET_VOLUME_STATS: i32 = 2;
pub(super) const EXPAND_VOLUME: i32 = 3;
pub(super) const SINGLE_NODE_MULTI_WRITER: i32 = 5;
pub(super) const VOLUME_MOUNT_GROUP: i32 = 6;

/// The units of [`Usage`].
pub(super) const BYTES: i32 = 1;
pub(super) const INODES: i32 = 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Empty {}

/// Any message whose only field is an enumeration.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Number {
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

/// Those of the plugin, of its `Controller` service or of its `Node` service.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Capabilities {
    #[prost(message, repeated, tag = "1")]
    pub(super) capabilities: Vec<Capability>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Capability {
    #[prost(message, optional, tag = "1")]
    pub(super) kind: Option<Number>,
    #[prost(message, optional, tag = "2")]
    pub(super) volume_expansion: Option<Number>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct VolumeCapability {
    #[prost(message, optional, tag = "1")]
    pub(super) block: Option<Empty>,
    #[prost(message, optional, tag = "2")]
    pub(super) mount: Option<MountVolume>,
    #[prost(message, optional, tag = "3")]
    pub(super) access_mode: Option<Number>,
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
    pub(super) segments: Map,
}
