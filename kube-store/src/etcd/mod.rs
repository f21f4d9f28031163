//! The etcd v3 API: protobuf messages, conversions to this crate's types, a server and a client.

#[cfg(feature = "etcd")]
mod client;
#[cfg(feature = "etcd")]
mod encode;
pub(crate) mod r#gen;
#[cfg(feature = "server")]
pub(crate) mod server;
#[cfg(feature = "etcd")]
mod store;

#[cfg(feature = "server")]
pub use self::server::{
    EtcdServer, JsonWebTokens, Member, ServerConfig, SnapshotCheck, TokenKeyError, snapshot,
};
#[cfg(feature = "etcd")]
pub use self::{client::EtcdConfig, store::EtcdStore};
