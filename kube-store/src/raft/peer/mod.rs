//! The gRPC transport between Raft peers, with or without TLS (features `raft` and `server`).
//!
//! Each connection is opened by the sender and carries frames in one direction. Snapshot chunks use a
//! separate connection, so that a large snapshot does not delay heartbeats. Frames that cannot be sent
//! promptly are dropped, since Raft retries.

mod bootstrap;
mod dial;
mod r#gen;
mod metrics;
mod network;
mod send_queue;
mod service;
mod store;
#[cfg(test)]
mod tests;

use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Status};

pub use self::bootstrap::{ask_for_members, derive_cluster_ids, was_removed};
pub use self::dial::PeerTls;
pub use self::metrics::PeerMetrics;
pub use self::network::{PeerConfig, PeerNetwork};
pub use self::service::PeerServer;

/// The gRPC metadata key for the sender's cluster ID.
const CLUSTER_ID_KEY: &str = "group";
/// The gRPC metadata key for the sender's member ID.
const MEMBER_ID_KEY: &str = "member";
/// The error message returned to a removed member.
const MEMBER_REMOVED_MESSAGE: &str = "the member has been removed from the group";
/// The maximum gRPC message size: enough for a full Raft append message and the frames batched with it.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Returns a request that names its sender, by which the peer decides whether to accept it.
fn identified_request<T>(message: T, cluster: u64, member: u64) -> Request<T> {
    let mut request = Request::new(message);
    for (key, id) in [(CLUSTER_ID_KEY, cluster), (MEMBER_ID_KEY, member)] {
        // Hex digits are always a valid metadata value.
        if let Ok(value) = AsciiMetadataValue::try_from(format!("{id:x}")) {
            request.metadata_mut().insert(key, value);
        }
    }
    request
}

/// Whether a peer has refused a request because its sender was removed from the group.
fn is_removal_notice(status: &Status) -> bool {
    status.code() == Code::PermissionDenied && status.message() == MEMBER_REMOVED_MESSAGE
}
