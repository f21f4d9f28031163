//! The isolation features that a runtime supports.

use serde::{Deserialize, Serialize};

use super::CgroupDriver;

/// Isolation and related features that a runtime gives to pods that ask for them. Start from the default, which is none, and set what holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Isolation {
    /// [`ContainerSecurity::seccomp`](super::ContainerSecurity::seccomp) is applied; a profile that cannot be fails the container.
    pub seccomp: bool,
    /// [`ContainerSecurity::apparmor`](super::ContainerSecurity::apparmor) is applied; a profile that cannot be fails the container.
    pub apparmor: bool,
    /// [`SandboxConfig::runtime_handler`](super::SandboxConfig::runtime_handler) decides what runs the pod; an unknown one is
    /// [`Error::Invalid`](crate::Error::Invalid).
    pub handlers: bool,
    /// [`SandboxLinux::user_namespace`](super::SandboxLinux::user_namespace) is applied, with idmapped mounts.
    pub user_namespaces: bool,
    /// [`ContainerSecurity::strict_groups`](super::ContainerSecurity::strict_groups) is applied.
    pub strict_groups: bool,
    /// [`ContainerSecurity::selinux`](super::ContainerSecurity::selinux) is applied.
    pub selinux: bool,
    /// [`Mount::recursive_read_only`](super::Mount::recursive_read_only) can be had, so that mounts that want it if possible get it.
    pub recursive_read_only: bool,
    /// [`Mount::image`](super::Mount::image) is mounted.
    pub image_volumes: bool,
    /// Pods run in cgroups of the kubelet's machine, which this driver makes, and the runtime applies
    /// [`SandboxLinux::resources`](super::SandboxLinux::resources). The kubelet then manages the node's and the QoS cgroups above them.
    pub cgroups: Option<CgroupDriver>,
    /// The runtime may list sandboxes of other kubelets. The kubelet then removes only those that it has made.
    pub shared: bool,
}

/// The host's user and group IDs that stand for those from 0 on in a user namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IdRange {
    /// The host's ID for the namespace's root.
    pub host_id: u32,
    /// How many IDs there are.
    pub length: u32,
}

impl IdRange {
    /// `length` IDs from `host_id` on.
    #[must_use]
    pub const fn new(host_id: u32, length: u32) -> Self {
        Self { host_id, length }
    }

    /// The host's ID for one of the namespace, if that is in the range.
    #[doc(hidden)]
    pub fn on_host(self, id: u32) -> Option<u32> {
        self.host_id.checked_add(id).filter(|_| id < self.length)
    }
}

/// Who a container's first process is, with what its image adds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ContainerUser {
    /// The user ID.
    pub uid: u32,
    /// The primary group ID.
    pub gid: u32,
    /// All its groups.
    pub supplemental_groups: Vec<u32>,
}

/// An SELinux label; what is empty is the runtime's to choose.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SeLinuxLabel {
    /// The SELinux user.
    pub user: String,
    /// The role.
    pub role: String,
    /// The type.
    pub kind: String,
    /// The MLS or MCS level, e.g. `s0:c1,c2`.
    pub level: String,
}
