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
mod pressure;
#[cfg(test)]
mod tests;

pub(crate) use heartbeat::NodeStatusUpdater;
pub(crate) use machine::{
    Availability, MachineInfo, container_fs_availability, disk_availability, image_fs_availability,
    pid_availability, read_eviction_signals,
};
pub(crate) use object::{allocatable, allocatable_amounts, labels, network_error};
pub(crate) use pressure::SIGNALS;
pub use pressure::{EvictionHard, EvictionSoft};
pub(crate) use pressure::{MetEvictionThreshold, SignalObservations};
