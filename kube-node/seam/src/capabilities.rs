//! The optional features that a runtime supports.

use crate::CgroupDriver;

/// The optional features of a runtime, which [`Runtime::capabilities`](crate::Runtime::capabilities) states.
///
/// The default claims nothing. The kubelet does not start a container whose pod asks for a missing feature, and the
/// pod's events or status give the reason. No container thus runs with one of these fields ignored:
///
/// | capability | guards |
/// |---|---|
/// | `users` | `runAsUser`, `runAsGroup`, `runAsNonRoot: true`, `supplementalGroups` and `fsGroup` |
/// | `restrictions` | `readOnlyRootFilesystem: true`, `capabilities.drop` and `allowPrivilegeEscalation: false` |
/// | `resource_limits` | `cpu` and `memory` in the `resources.limits` of the container or the pod |
/// | `seccomp` | a `seccompProfile` other than `Unconfined`, also by the kubelet's default, unless the container is privileged |
/// | `apparmor` | an `appArmorProfile` other than `Unconfined` |
/// | `selinux` | `seLinuxOptions`, if the host has SELinux; elsewhere they are ignored, as upstream does |
/// | `user_namespaces` | `hostUsers: false` |
/// | `strict_groups` | `supplementalGroupsPolicy: Strict` |
/// | `recursive_read_only` | `recursiveReadOnly: Enabled` |
/// | `image_volumes` | volumes of the type `image` |
/// | `cdi_devices` | claims and extended resources whose driver or device plugin names CDI devices |
/// | `cpusets` | the CPUs and memory nodes that the kubelet's static policies assign |
/// | `hugepage_limits` | `hugepages-*` in `resources.limits` |
/// | `handlers` | `runtimeClassName` |
///
/// No capability guards the rest of a configuration. The runtime applies it, or refuses it with
/// [`Error::Invalid`](crate::Error::Invalid): mounts and their `read_only`, devices, sysctls, host ports, `privileged`
/// and added Linux capabilities. Every pod also gets defaults that it has not asked for: the image's user, its own
/// namespaces, masked and read-only paths, a CPU weight and an OOM score. A runtime that omits those does not isolate
/// pods from each other or from the host.
///
/// ```
/// # mod kube_node { pub use kube_node_seam as seam; }
/// use kube_node::seam::RuntimeCapabilities;
///
/// let capabilities = RuntimeCapabilities { seccomp: true, ..Default::default() };
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuntimeCapabilities {
    /// The process runs with the user and groups of [`ContainerSecurity`](crate::ContainerSecurity), or else as the
    /// image's user; the container fails if it cannot. Over CRI, an image's non-root user needs this claim too,
    /// since a request does not tell it from `runAsUser`.
    pub users: bool,
    /// [`ContainerSecurity::readonly_rootfs`](crate::ContainerSecurity::readonly_rootfs), `no_new_privs` and
    /// `capabilities.drop` are applied.
    pub restrictions: bool,
    /// [`Resources::cpu_quota`](crate::Resources::cpu_quota) and `memory_limit` are applied where the kernel can.
    pub resource_limits: bool,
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
    /// Containers are only simulated, so they need no files, volumes or routes on the host, nor `users`,
    /// `restrictions` or `resource_limits`. This never changes.
    pub simulated: bool,
}

impl RuntimeCapabilities {
    /// Returns the handlers to list for the node: only the default one, if the runtime has no others.
    pub fn handler_names(&self) -> Vec<String> {
        self.handlers.clone().unwrap_or_else(|| vec![String::new()])
    }
}
