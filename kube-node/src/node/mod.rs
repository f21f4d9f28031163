//! The Node object: registration, status, Lease.

mod addresses;
mod features;
mod heartbeat;
mod lease;
mod machine;
mod object;
mod pod_cidrs;
mod pressure;
#[cfg(test)]
mod tests;

pub(crate) use features::report_features;
pub(crate) use heartbeat::Heartbeat;
pub(crate) use machine::{Left, Machine, disk_left, image_fs_left, pids_left, signals};
pub(crate) use object::{allocatable, allocatable_amounts, labels};
pub(crate) use pressure::SIGNALS;
pub(crate) use pressure::{Crossed, Signals};
pub use pressure::{EvictionHard, EvictionSoft};
