//! The connections of the etcd client, the etcd server and the Raft peers: dialing, listening and TLS.

#[cfg(feature = "server")]
pub(crate) mod accepted_connection;
pub(crate) mod byte_stream;
#[cfg(feature = "server")]
pub(crate) mod client_identity;
#[cfg(any(feature = "etcd", feature = "raft"))]
pub(crate) mod dial;
#[cfg(feature = "server")]
pub(crate) mod listen;
