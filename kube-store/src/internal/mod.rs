//! Items for this project's other crates, tools and tests. They are not API, and may change in any release.

#[cfg(any(test, feature = "testing"))]
pub mod decoders;
#[cfg(all(any(test, feature = "testing"), feature = "raft"))]
pub mod simulation;

pub use crate::engine::format::{Format, FormatMismatchError};
#[cfg(feature = "server")]
pub use crate::engine::measured::{DiskMetrics, InstrumentedEngine};
#[cfg(any(test, feature = "testing"))]
pub use crate::engine::memory::{Fault, MemoryEngine};
#[cfg(feature = "server")]
pub use crate::etcd::{JsonWebTokens, TokenKeyError};
#[cfg(feature = "server")]
pub use crate::net::listen::Keepalive;
pub use crate::packer::{CompressedValue, ValueCompressor};
#[cfg(feature = "raft")]
pub use crate::raft::config::ReadMode;
#[cfg(all(feature = "raft", feature = "server"))]
pub use crate::raft::peer::{
    PeerConfig, PeerMetrics, PeerNetwork, PeerServer, PeerTls, ask_for_members, derive_cluster_ids,
    was_removed,
};

/// The generated etcd API messages and clients.
#[cfg(all(any(test, feature = "testing"), feature = "server"))]
pub mod wire {
    pub use crate::etcd::r#gen::{etcdserverpb, v3electionpb, v3lockpb};
}

/// The key-value pairs of each bucket of an etcd snapshot, in order.
#[cfg(all(any(test, feature = "testing"), feature = "server"))]
pub type SnapshotEntries = std::collections::BTreeMap<Vec<u8>, Vec<(Vec<u8>, Vec<u8>)>>;

/// Reads all entries of an etcd snapshot file, so that two snapshots can be compared.
///
/// # Errors
/// I/O errors, or [`Error::Corrupt`](crate::Error) if the file is not a snapshot.
#[cfg(all(any(test, feature = "testing"), feature = "server"))]
pub fn snapshot_entries(snapshot: &std::path::Path) -> crate::Result<SnapshotEntries> {
    crate::etcd::server::snapshot_entries(snapshot)
}
