//! Maintains the Node object: its registration, status and Lease.

mod addresses;
pub(crate) mod cloud;
mod drift;
mod events;
mod features;
mod heartbeat;
mod lease;
mod machine;
mod object;
mod pod_cidrs;
#[cfg(test)]
mod tests;

pub(crate) use heartbeat::NodeStatusUpdater;
pub(crate) use machine::MachineInfo;
pub use object::VOLUMES_FILL_DISK;
pub(crate) use object::{allocatable, labels, network_error};
