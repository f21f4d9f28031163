//! Allocates devices to containers through the device plugin API `v1beta1`.
//!
//! A plugin registers on a socket in the kubelet's root directory, or is discovered by the
//! [`plugins`](crate::host::plugins) watcher. It then streams its device list, and the node reports the counts as
//! extended resources. A new pod is allocated its devices at admission, from a single NUMA node if one has
//! enough, and keeps them across container and kubelet restarts.
//!
//! | module | purpose |
//! |---|---|
//! | `manager` | [`DeviceManager`]: tracks plugins and allocations, and checkpoints them |
//! | `registration`, `name` | the registration server, and the validation of resource names |
//! | `plugin`, `messages` | the gRPC client for one plugin |
//! | `admission`, `selection` | allocate devices to a new pod |
//! | `topology` | aligns devices with a container's CPUs and memory |
//! | `allocation` | applies an allocation to a container |
//! | `queries` | exposes devices and their health to other components |

mod admission;
mod allocation;
mod manager;
mod messages;
mod name;
mod plugin;
mod queries;
mod registration;
mod selection;
#[cfg(test)]
mod tests;
mod topology;

pub(crate) use manager::DeviceManager;
pub(crate) use queries::{DeviceCount, DeviceWithTopology};
