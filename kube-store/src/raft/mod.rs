//! A store replicated with Raft. Each member has its own disk, and a minority of the members may fail.
//!
//! Requires the `raft` feature.
//!
//! This example runs three members in one process:
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> kube_store::Result<()> {
//! use kube_store::engine::LogEngine;
//! use kube_store::raft::{LocalNetwork, RaftConfig, RaftStore};
//! use kube_store::{Store, StoreExt};
//!
//! # let dir = tempfile::tempdir().unwrap();
//! let network = LocalNetwork::default();
//! let mut members = Vec::new();
//! for id in 1..=3 {
//!     let engine = LogEngine::open(&dir.path().join(id.to_string())).unwrap();
//!     let member = RaftStore::open(engine, RaftConfig::member(id, 3), network.transport(id)).await?;
//!     network.attach(id, member.inbox());
//!     members.push(member);
//! }
//! let written = members[0].put("color", "green").await?;
//! let read = members[2].get("color").await?.unwrap();
//! assert_eq!((read.value.as_ref(), read.mod_revision), (b"green".as_ref(), written));
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//! - [`RaftStore`] is one member, and implements [`Store`](crate::Store). [`RaftConfig`] identifies and
//!   configures it.
//! - [`Transport`] carries opaque bytes between members; [`LocalNetwork`] does so within a process. Between machines,
//!   use `RaftStore::open_with_peers` (feature `server`), which speaks gRPC.
//! - [`MemberChange`] is a membership change; [`RaftStatus`] is a member's view of the group.
//! - [`force_new_cluster`] turns one member into a single-member group after the quorum is permanently lost.
//! - Private: `core` is a member's pure state machine, run by `driver` and, with fault injection, by
//!   `internal::simulation`. `command` is the format of log entries, `wire` of peer messages, `record` of data on disk;
//!   `snapshot` and `transfer` catch up a member that is too far behind.
//!
//! Differences from etcd: a lease keep-alive is replicated like a write, so it costs as much as one and survives a
//! leader change. While a snapshot is being sent, the leader retains what a compaction would free. As in etcd: if the
//! leader of a two-member group is removed and crashes or becomes unreachable before the other member learns of the
//! removal, that member has no quorum and needs [`force_new_cluster`], as etcd's Raft documentation also warns.

mod codec;
mod command;
pub(crate) mod config;
pub(crate) mod core;
#[cfg(any(test, feature = "testing"))]
mod decode;
mod dedup_window;
mod driver;
mod force;
mod log;
mod members;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod mutation;
#[cfg(feature = "server")]
pub(crate) mod peer;
mod read_lease;
mod reads;
mod record;
mod replay;
mod snapshot;
mod status;
mod store;
mod trace;
mod transfer;
mod transport;
mod txn_codec;
mod wire;

pub(crate) use self::config::ReadMode;
pub use self::config::{BootstrapMode, RaftConfig};
pub use self::force::force_new_cluster;
pub use self::members::{MemberChange, MemberInfo};
pub use self::status::{RaftStatus, Role};
pub use self::store::RaftStore;
pub use self::transport::{Inbox, LocalNetwork, Transport};

#[cfg(feature = "server")]
pub(crate) use self::replay::load_replayed;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::command::{CommandResult, RaftCommand};
#[cfg(any(test, feature = "testing"))]
pub(crate) use self::decode::{decode_peer, decode_snapshot};
#[cfg(all(any(test, feature = "testing"), feature = "server"))]
pub(crate) use self::decode::{valid_frames, valid_snapshot};

#[cfg(test)]
mod tests;
