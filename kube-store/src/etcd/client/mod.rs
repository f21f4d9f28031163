//! What the store in an etcd cluster is made of: the way to one of its members, reports of progress that are true, compaction that many
//! clients agree on, and reads that go together.

mod batch;
mod compaction;
mod config;
mod members;
mod proof;
mod reads;

pub use self::config::EtcdConfig;
pub(super) use self::members::{Member, Way, is_lost};
pub(super) use self::proof::{Proof, is_truthful};
pub(super) use self::reads::{Reads, range};
