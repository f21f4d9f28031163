//! What a runtime says that it can do for pods.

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
    /// Pods run in cgroups of the agent's machine, which this driver makes, and the runtime applies
    /// [`SandboxLinux::resources`](super::SandboxLinux::resources). The agent then manages the node's and the QoS cgroups above them.
    pub cgroups: Option<CgroupDriver>,
    /// The runtime may list sandboxes of other agents. The agent then removes only those that it has made.
    pub shared: bool,
}
