pub use crate::seam::CgroupDriver;

/// What a runtime has to be told, or does not say about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CriConfig {
    /// The cgroup driver of a runtime that can't be asked for it, as containerd before 2.0; default [`CgroupDriver::Cgroupfs`]. Binaries take it by
    /// `--cgroup-driver`, which is what a refused sandbox names. The answer of a runtime that can be asked wins.
    pub cgroup_driver: CgroupDriver,
}

impl Default for CriConfig {
    fn default() -> Self {
        Self { cgroup_driver: CgroupDriver::Cgroupfs }
    }
}
