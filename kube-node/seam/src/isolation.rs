//! The isolation features that a runtime supports.

use serde::{Deserialize, Serialize};

use super::CgroupDriver;

/// The isolation and related features that a runtime supports. Start from the default, which supports
/// nothing, and enable the supported features.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Isolation {
    /// [`ContainerSecurity::seccomp`](super::ContainerSecurity::seccomp) is supported; the container fails if
    /// its profile cannot be applied.
    pub seccomp: bool,
    /// [`ContainerSecurity::apparmor`](super::ContainerSecurity::apparmor) is supported; the container fails
    /// if its profile cannot be applied.
    pub apparmor: bool,
    /// [`SandboxConfig::runtime_handler`](super::SandboxConfig::runtime_handler) selects the handler that
    /// runs the pod; an unknown handler is [`Error::Invalid`](crate::Error::Invalid).
    pub handlers: bool,
    /// [`SandboxLinux::user_namespace`](super::SandboxLinux::user_namespace) is applied, with idmapped mounts.
    pub user_namespaces: bool,
    /// [`ContainerSecurity::strict_groups`](super::ContainerSecurity::strict_groups) is applied.
    pub strict_groups: bool,
    /// [`ContainerSecurity::selinux`](super::ContainerSecurity::selinux) is applied.
    pub selinux: bool,
    /// [`Mount::recursive_read_only`](super::Mount::recursive_read_only) is supported, so mounts with
    /// `recursiveReadOnly: IfPossible` use it.
    pub recursive_read_only: bool,
    /// Image volumes ([`Mount::image`](super::Mount::image)) are supported.
    pub image_volumes: bool,
    /// [`Resources::cpuset_cpus`](super::Resources::cpuset_cpus) and `cpuset_mems` are applied when a
    /// container is created and when it is updated.
    pub cpusets: bool,
    /// [`Resources::hugepage_limits`](super::Resources::hugepage_limits) are applied where the kernel can.
    pub hugepage_limits: bool,
    /// The cgroup driver, if pods run in cgroups on the kubelet's host and the runtime applies
    /// [`SandboxLinux::resources`](super::SandboxLinux::resources). The kubelet then manages the node-level
    /// and QoS cgroups above the pod cgroups.
    pub cgroups: Option<CgroupDriver>,
    /// Whether the runtime is shared, and may list sandboxes of other kubelets. The kubelet then removes only
    /// the sandboxes that it created.
    pub shared: bool,
}

/// The range of host UIDs and GIDs that a user namespace's IDs, starting at 0, are mapped to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IdRange {
    /// The host ID of the namespace's root user.
    pub host_id: u32,
    /// The number of IDs in the range.
    pub length: u32,
}

impl IdRange {
    /// Creates a range of `length` IDs starting at `host_id`.
    #[must_use]
    pub const fn new(host_id: u32, length: u32) -> Self {
        Self { host_id, length }
    }

    /// Maps an ID in the namespace to its host ID; returns `None` if it is out of range.
    #[doc(hidden)]
    pub fn map_to_host(self, id: u32) -> Option<u32> {
        self.host_id.checked_add(id).filter(|_| id < self.length)
    }
}

/// The user and groups of a container's initial process, including groups added by the image.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ContainerUser {
    /// The user ID.
    pub uid: u32,
    /// The primary group ID.
    pub gid: u32,
    /// All groups of the process.
    pub supplemental_groups: Vec<u32>,
}

/// An SELinux label. The runtime chooses the values of empty fields.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SeLinuxLabel {
    /// The SELinux user.
    pub user: String,
    /// The SELinux role.
    pub role: String,
    /// The SELinux type.
    pub kind: String,
    /// The MLS or MCS level, e.g. `s0:c1,c2`.
    pub level: String,
}
