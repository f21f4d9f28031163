//! The optional features that a runtime supports.

use crate::CgroupDriver;

/// The optional features of a runtime, which [`Runtime::capabilities`](crate::Runtime::capabilities) states.
///
/// The default claims nothing. The kubelet does not run a pod that needs a missing feature, and the pod's events
/// or status give the reason, so a runtime that is unaware of a restriction never runs a pod without it.
///
/// ```
/// # mod kube_node { pub use kube_node_seam as seam; }
/// use kube_node::seam::RuntimeCapabilities;
///
/// let capabilities = RuntimeCapabilities { seccomp: true, ..Default::default() };
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuntimeCapabilities {
    /// [`ContainerSecurity::seccomp`](crate::ContainerSecurity::seccomp) is supported; the container fails if
    /// its profile cannot be applied.
    pub seccomp: bool,
    /// [`ContainerSecurity::apparmor`](crate::ContainerSecurity::apparmor) is supported; the container fails
    /// if its profile cannot be applied.
    pub apparmor: bool,
    /// [`ContainerSecurity::selinux`](crate::ContainerSecurity::selinux) is applied.
    pub selinux: bool,
    /// [`SandboxLinux::user_namespace`](crate::SandboxLinux::user_namespace) is applied, with idmapped mounts.
    pub user_namespaces: bool,
    /// [`ContainerSecurity::strict_groups`](crate::ContainerSecurity::strict_groups) is applied.
    pub strict_groups: bool,
    /// [`Mount::recursive_read_only`](crate::Mount::recursive_read_only) is supported, so mounts with
    /// `recursiveReadOnly: IfPossible` use it.
    pub recursive_read_only: bool,
    /// Image volumes ([`Mount::image`](crate::Mount::image)) are supported.
    pub image_volumes: bool,
    /// [`ContainerConfig::cdi_devices`](crate::ContainerConfig::cdi_devices) are injected; an unknown device name
    /// fails the container.
    pub cdi_devices: bool,
    /// [`Resources::cpuset_cpus`](crate::Resources::cpuset_cpus) and `cpuset_mems` are applied when a
    /// container is created and when it is updated.
    pub cpusets: bool,
    /// [`Resources::hugepage_limits`](crate::Resources::hugepage_limits) are applied where the kernel can.
    pub hugepage_limits: bool,
    /// The names of the RuntimeClass handlers for the Node's status, with the empty name for the default one, if
    /// [`SandboxConfig::runtime_handler`](crate::SandboxConfig::runtime_handler) selects among them. A pod may name
    /// an unlisted handler, which the runtime accepts or rejects. With `None`, no pod may name one.
    pub handlers: Option<Vec<String>>,
    /// The cgroup driver, if pods run in cgroups on the kubelet's host and the runtime applies
    /// [`SandboxLinux::resources`](crate::SandboxLinux::resources). The kubelet then manages the node-level
    /// and QoS cgroups above the pod cgroups.
    pub cgroups: Option<CgroupDriver>,
    /// The runtime may list sandboxes of other kubelets, so the kubelet removes only those that it created.
    pub shared: bool,
    /// Containers are only simulated, so they need no files, volumes or routes on the host. This never changes.
    pub simulated: bool,
}

impl RuntimeCapabilities {
    /// Returns the handlers to list for the node: only the default one, if the runtime has no others.
    pub fn handler_names(&self) -> Vec<String> {
        self.handlers.clone().unwrap_or_else(|| vec![String::new()])
    }
}
