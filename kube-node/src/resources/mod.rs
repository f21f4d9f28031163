//! CPUs, memory and devices: which pod gets them, and the cgroups that enforce it.

pub(crate) mod cgroups;
pub(crate) mod claims;
pub(crate) mod container_manager;
pub(crate) mod devices;
pub(crate) mod host_memory;
pub(crate) mod resource_managers;
