//! The etcd v3 server. Each gRPC service has its own module, and their shared state is in `etcd_server`.

mod alarm;
mod auth;
mod bolt;
mod check;
mod checksum;
mod cluster;
mod convert;
#[cfg(any(test, feature = "testing"))]
mod decode;
#[cfg(feature = "etcd")]
mod download;
mod election;
mod etcd_server;
mod gateway;
mod group;
mod health;
mod history;
mod http1;
mod http_endpoints;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod metrics;
mod records;
mod restore;
mod router;
mod rpc;
pub mod snapshot;
mod waiters;
mod watch;

pub use self::auth::{JsonWebTokens, TokenKeyError};
#[cfg(any(test, feature = "testing"))]
pub(crate) use self::decode::{decode_requests, decode_token};
#[cfg(all(any(test, feature = "testing"), feature = "raft"))]
pub(crate) use self::decode::{valid_requests, valid_snapshot, valid_token};
pub use self::etcd_server::{EtcdServer, Member, ServerConfig};
pub use self::restore::SnapshotCheck;
pub(crate) use self::restore::restore;
#[cfg(any(test, feature = "testing"))]
pub(crate) use self::restore::{import_database, snapshot_entries};
