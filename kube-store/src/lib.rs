//! Public crate: a versioned, watchable key-value store with etcd v3 semantics.
//!
//! The store deals in bytes and revisions and knows nothing of Kubernetes: objects, their encoding and their
//! validation belong to the API server.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> kube_store::Result<()> {
//! use futures::StreamExt;
//! use kube_store::{Config, EmbeddedStore, Store, StoreExt, Swap, WatchRequest};
//!
//! # let dir = tempfile::tempdir().unwrap();
//! let store = EmbeddedStore::open(dir.path(), Config::default()).await?;
//! let mut events = store.watch(WatchRequest::prefix("/pods/")).await?;
//! let created = store.put("/pods/web", "v1").await?;
//! store.put("/pods/web", "v2").await?;
//! assert_eq!(store.get("/pods/web").await?.unwrap().value, "v2");
//! assert!(matches!(store.create_if_absent("/pods/web", "v3").await?, Swap::Conflict(Some(kv)) if kv.version == 2));
//! assert_eq!(events.next().await.unwrap()?.revision, created);
//! # Ok(())
//! # }
//! ```
//!
//! # Start here
//! - [`Store`] is the central trait; [`StoreExt`] adds conveniences to every implementation. Requests and responses are
//!   plain values: [`RangeRequest`], [`TxnRequest`], [`WatchRequest`], [`LeaseRequest`].
//! - [`Config`] has the limits; [`Error`] groups failures by what the caller can do.
//! - `snapshot` (feature `server`) saves and verifies etcd snapshots without a running store, and bumps a restored revision.
//!
//! # What to use
//! | for | use | feature |
//! |---|---|---|
//! | tests, and data that need not survive the process | [`MemoryStore`] | |
//! | an embedded database on one machine | [`EmbeddedStore`], in a directory | |
//! | a database that survives machine failures | `raft::RaftStore`, on three or five machines | `raft` |
//! | an existing etcd cluster | `EtcdStore` | `etcd` |
//! | etcd clients: `etcdctl`, kube-apiserver | `EtcdServer`, in front of any of these | `server` |
//! | a store shared with other users | [`RootedStore`], under a key prefix | |
//! | RocksDB as the storage engine | `engine::RocksDbEngine` | `rocksdb` |
//! | a custom storage engine | an [`engine::Engine`] of your own, below `EmbeddedStore` or `RaftStore` | |
//! | another store altogether | an implementation of [`Store`], tested with `testing::conformance` | `testing` |
//!
//! Write your program against `Arc<dyn Store>` and it works with all of them: start in memory, and change one line when
//! you need durability. All data is also held in memory, so it has to fit there; reads do no disk I/O, and concurrent
//! writes share one sync (group commit). Similar values are compressed in memory to a fraction of their size
//! ([`Config::pack`]).
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `key_value`, `error`, `config`, `range`, `txn`, `watch`, `lease`, `validation` | requests, responses, errors and limits |
//! | `store`, `metadata`, `maintenance`, `ext`, `rooted` | the trait, its optional parts and conveniences, and a store under a key prefix |
//! | `blocking`, `metric_types`, `packer`, [`engine`] | threads for blocking work, counters, compression of values in memory, and storage on disk |
//! | `mvcc` | the pure, synchronous core that all our stores share: revisions, transactions, leases, compaction |
//! | `driver`, `memory` | the task that runs the core, with group commit and watchers; the store without a disk |
//! | `net` | dialing, listening and TLS |
//! | `raft` | replication: consensus, membership, snapshots and the peer protocol |
//! | `etcd` | the etcd v3 API: the client, and the server with its authentication and JSON gateway |
//! | `embedded` | the store in a directory, and its restore from an etcd snapshot |
//! | `testing` | the conformance suite for every [`Store`] |

mod blocking;
mod config;
mod driver;
mod embedded;
pub mod engine;
mod error;
#[cfg(any(feature = "etcd", feature = "server"))]
mod etcd;
mod ext;
#[doc(hidden)]
pub mod internal;
mod key_value;
mod lease;
mod maintenance;
mod memory;
mod metadata;
#[cfg(feature = "server")]
mod metric_types;
mod mvcc;
#[cfg(any(feature = "etcd", feature = "server"))]
mod net;
mod packer;
#[cfg(feature = "raft")]
pub mod raft;
mod range;
mod rooted;
mod store;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod txn;
mod validation;
mod watch;

pub use config::{AutoCompaction, Config};
pub use embedded::EmbeddedStore;
pub use error::{Error, InvalidRequest, Precondition, Result};
#[cfg(feature = "etcd")]
pub use etcd::{EtcdConfig, EtcdStore};
#[cfg(feature = "server")]
pub use etcd::{EtcdServer, Member, ServerConfig, SnapshotCheck, snapshot};
pub use ext::{StoreExt, Swap};
pub use key_value::{KeyRange, KeyValue, Revision};
pub use lease::{LeaseRequest, LeaseResponse};
pub use maintenance::Maintenance;
pub use memory::MemoryStore;
pub use metadata::Metadata;
#[cfg(feature = "server")]
pub use net::listen::Listener;
pub use range::{RangeContent, RangeRequest, RangeResponse, Sort, SortOrder, SortTarget};
pub use rooted::RootedStore;
pub use store::{QuotaStatus, Store, StoreStatus};
pub use txn::{
    Compare, CompareOp, CompareTarget, DeleteRequest, DeleteResponse, Op, OpResult, PutRequest, PutResponse,
    TxnRequest, TxnResponse,
};
pub use watch::{Event, EventFilter, EventKind, WatchProgress, WatchRequest, WatchResponse, WatchStream};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {bytes, futures, tokio_util};
#[cfg(feature = "server")]
pub use {rustls, tonic};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
