//! The parts of etcd's JSON responses that etcdctl reads.
//!
//! etcd omits a field that has its default value, and encodes bytes in base64.

use serde::{Deserialize, Deserializer};
use serde_json::Value;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ResponseHeader {
    #[serde(deserialize_with = "uint64")]
    pub(super) cluster_id: u64,
    #[serde(deserialize_with = "uint64")]
    pub(super) member_id: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RangeResponse {
    pub(super) kvs: Vec<KeyValue>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct KeyValue {
    pub(super) key: String,
    pub(super) value: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DeleteRangeResponse {
    #[serde(deserialize_with = "uint64")]
    pub(super) deleted: u64,
}

/// The response to a request that lists the members, or removes one.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct MembersResponse {
    pub(super) header: ResponseHeader,
    pub(super) members: Vec<Member>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Member {
    #[serde(rename = "ID", deserialize_with = "uint64")]
    pub(super) id: u64,
    /// Empty until a member that was added has started.
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub(super) client_urls: Vec<String>,
    pub(super) is_learner: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct StatusResponse {
    pub(super) header: ResponseHeader,
    pub(super) version: String,
    #[serde(deserialize_with = "uint64")]
    pub(super) db_size: u64,
    /// The ID of the leader.
    #[serde(deserialize_with = "uint64")]
    pub(super) leader: u64,
    pub(super) is_learner: bool,
    #[serde(deserialize_with = "uint64")]
    pub(super) raft_term: u64,
    #[serde(deserialize_with = "uint64")]
    pub(super) raft_index: u64,
    #[serde(deserialize_with = "uint64")]
    pub(super) raft_applied_index: u64,
    pub(super) errors: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AlarmResponse {
    pub(super) alarms: Vec<AlarmMember>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AlarmMember {
    #[serde(rename = "memberID", deserialize_with = "uint64")]
    pub(super) member_id: u64,
    /// The type of the alarm, such as `NOSPACE`.
    pub(super) alarm: String,
}

/// One message in the stream of a snapshot.
#[derive(Deserialize)]
pub(super) struct SnapshotMessage {
    pub(super) result: Option<SnapshotChunk>,
    pub(super) error: Option<ErrorResponse>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct SnapshotChunk {
    pub(super) blob: String,
}

#[derive(Deserialize)]
pub(super) struct ErrorResponse {
    pub(super) message: String,
}

/// Reads a `uint64` from etcd's JSON, which encodes it as a string and omits zero.
pub fn number(value: &Value) -> u64 {
    match value.as_str() {
        Some(text) => text.parse().unwrap_or_default(),
        None => value.as_u64().unwrap_or_default(),
    }
}

fn uint64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Ok(number(&Value::deserialize(deserializer)?))
}
