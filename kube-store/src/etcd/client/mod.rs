//! What the store in an etcd cluster is made of: the way to one of its members, reports of progress that are true, compaction that many
//! clients agree on, and reads that go together.

mod batch;
mod channel;
mod compaction;
mod config;
mod crowd;
mod dialer;
mod line;
mod members;
mod proof;
mod reads;

pub(super) use self::channel::{Channel, framed};
pub use self::config::EtcdConfig;
pub(super) use self::members::{Way, is_lost};
pub(super) use self::proof::{Proof, is_truthful};
pub(super) use self::reads::{Reads, TXN, range};
