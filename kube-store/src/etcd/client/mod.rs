//! Building blocks of the etcd client: member failover, verified progress notifications and read batching.

mod batch;
mod channel;
mod coalescer;
mod config;
mod connection;
mod dialer;
mod members;
mod progress;
mod read_batcher;

pub(super) use self::channel::{MemberChannel, encode_grpc_message};
pub use self::config::EtcdConfig;
pub(super) use self::members::{MemberRouter, should_fail_over};
pub(super) use self::progress::{ProgressVerifier, has_reliable_progress};
pub(super) use self::read_batcher::{ReadBatcher, TXN_PATH, range};
