//! Allocates devices to containers through the device plugin API `v1beta1`.
//!
//! A plugin registers on a socket in the kubelet's root directory, or is discovered by the
//! [`plugins`](crate::host::plugins) watcher. It then streams its device list, and the node reports the counts as
//! extended resources. A new pod is allocated its devices at admission, from a single NUMA node if one has
//! enough, and keeps them across container and kubelet restarts.
//!
//! `messages` holds the protobuf types, `name` validates resource names, `plugin` is the gRPC client, and
//! `registration` is the registration server. `selection` picks devices, `manager` tracks allocations,
//! `allocation` applies them to a container, and `queries` exposes them to other components.
//! `topology` aligns them with a container's CPUs and memory.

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
pub(crate) use queries::DeviceWithTopology;
