//! Messages of the `Controller` service.

use prost::Message;

use super::{CapacityRange, Empty, Map, Topology, VolumeCapability};

#[derive(Clone, PartialEq, Message)]
pub(in crate::csi) struct CreateVolume {
    #[prost(string, tag = "1")]
    pub(in crate::csi) name: String,
    #[prost(message, optional, tag = "2")]
    pub(in crate::csi) capacity_range: Option<CapacityRange>,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::csi) capabilities: Vec<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(in crate::csi) parameters: Map,
    #[prost(message, optional, tag = "6")]
    pub(in crate::csi) content_source: Option<Empty>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::csi) struct CreatedVolume {
    #[prost(message, optional, tag = "1")]
    pub(in crate::csi) volume: Option<Volume>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::csi) struct Volume {
    #[prost(int64, tag = "1")]
    pub(in crate::csi) capacity_bytes: i64,
    #[prost(string, tag = "2")]
    pub(in crate::csi) volume_id: String,
    #[prost(message, repeated, tag = "5")]
    pub(in crate::csi) accessible_topology: Vec<Topology>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::csi) struct VolumeId {
    #[prost(string, tag = "1")]
    pub(in crate::csi) volume_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::csi) struct ValidateVolume {
    #[prost(string, tag = "1")]
    pub(in crate::csi) volume_id: String,
    #[prost(message, repeated, tag = "3")]
    pub(in crate::csi) capabilities: Vec<VolumeCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::csi) struct Validated {
    #[prost(message, optional, tag = "1")]
    pub(in crate::csi) confirmed: Option<Confirmed>,
    #[prost(string, tag = "2")]
    pub(in crate::csi) message: String,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::csi) struct Confirmed {
    #[prost(message, repeated, tag = "2")]
    pub(in crate::csi) capabilities: Vec<VolumeCapability>,
}
