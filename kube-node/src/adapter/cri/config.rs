//! The settings of the CRI client.

pub use crate::seam::CgroupDriver;

/// Settings of the CRI client that cannot be discovered from the runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CriConfig {
    /// The cgroup driver of a runtime that cannot report its own, such as containerd before 2.0; default
    /// [`CgroupDriver::Cgroupfs`]. Binaries set it with `--cgroup-driver`, the flag that the error for a
    /// rejected sandbox mentions. A driver that the runtime reports takes precedence.
    pub cgroup_driver: CgroupDriver,
}

impl Default for CriConfig {
    fn default() -> Self {
        Self { cgroup_driver: CgroupDriver::Cgroupfs }
    }
}
