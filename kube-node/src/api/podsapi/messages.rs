//! The messages of the Pods API. A pod is the protobuf encoding of a `v1.Pod`.

use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GetPodRequest {
    #[prost(string, tag = "1")]
    pub(super) pod_uid: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct GetPodResponse {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) pod: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ListPodsResponse {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) pods: Vec<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WatchPodsEvent {
    /// An [`EventType`].
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) pod: Bytes,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum EventType {
    Added = 1,
    Modified = 2,
    Deleted = 3,
    InitialSyncComplete = 4,
}

impl WatchPodsEvent {
    pub(super) fn new(kind: EventType, pod: Bytes) -> Self {
        Self { kind: kind as i32, pod }
    }
}

/// The envelope of Kubernetes' protobuf encoding, `runtime.Unknown`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Envelope {
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) raw: Bytes,
}
