//! The etcd v3 API: protobuf messages, conversions to this crate's types, a server and a client.

mod byte_stream;
#[cfg(feature = "etcd")]
mod client;
#[cfg(any(feature = "etcd", feature = "raft"))]
pub(crate) mod dial;
#[cfg(feature = "etcd")]
mod encode;
pub(crate) mod r#gen;
#[cfg(feature = "server")]
pub(crate) mod server;
#[cfg(feature = "etcd")]
mod store;

pub(crate) use self::byte_stream::AsyncByteStream;
#[cfg(feature = "server")]
pub use self::server::{
    EtcdServer, JsonWebTokens, Keepalive, Listener, Member, ServerConfig, SnapshotCheck, TokenKeyError,
    common_name, snapshot,
};
#[cfg(feature = "etcd")]
pub use self::{client::EtcdConfig, store::EtcdStore};
