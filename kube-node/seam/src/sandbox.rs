//! Types that describe a pod sandbox: the namespaces, cgroup and network that a pod's containers share.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{IdRange, Resources, SeLinuxLabel};

/// An opaque sandbox ID assigned by the runtime, unique on the node while the sandbox exists.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct SandboxId(pub String);

impl std::fmt::Display for SandboxId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// A reference to a pod by namespace, name and UID.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct PodRef {
    /// The pod's `metadata.namespace`.
    pub namespace: String,
    /// The pod's `metadata.name`.
    pub name: String,
    /// The pod's `metadata.uid`.
    pub uid: String,
}

impl std::fmt::Display for PodRef {
    /// Formats the pod as `namespace/name`, like upstream's log lines.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The configuration for creating a sandbox (CRI `PodSandboxConfig`).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SandboxConfig {
    /// The pod that owns the sandbox.
    pub pod: PodRef,
    /// The number of earlier sandboxes of this pod, starting at 0.
    pub attempt: u32,
    /// The pod's hostname; empty for `hostNetwork` pods.
    pub hostname: String,
    /// The directory for container log files; the runtime creates it if it is missing. Empty if the kubelet
    /// keeps no log files.
    pub log_dir: PathBuf,
    /// The contents of the pod's `/etc/resolv.conf`.
    pub dns: DnsConfig,
    /// The pod's host port mappings.
    pub port_mappings: Vec<PortMapping>,
    /// Labels, returned unchanged by [`Runtime::sandboxes`](super::Runtime::sandboxes).
    pub labels: BTreeMap<String, String>,
    /// Annotations, returned unchanged in the sandbox status.
    pub annotations: BTreeMap<String, String>,
    /// Linux-specific configuration.
    pub linux: SandboxLinux,
    /// The handler of the pod's RuntimeClass; empty means the default. An unknown handler is
    /// [`Error::Invalid`](crate::Error::Invalid).
    pub runtime_handler: String,
}

/// The Linux-specific part of a [`SandboxConfig`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SandboxLinux {
    /// The pod cgroup relative to the cgroup root, e.g. `/kubepods/burstable/pod<uid>`. The runtime creates
    /// it if it is missing and places the pod's containers under it. If empty, the runtime chooses.
    pub cgroup_parent: String,
    /// Sysctls in dotted form. Each must belong to a namespace that the pod does not share with the host, or
    /// the result is [`Error::Invalid`](crate::Error::Invalid). A slash stands for a dot within a name
    /// segment (`net.ipv4.conf.eth0/100.rp_filter`).
    pub sysctls: BTreeMap<String, String>,
    /// The pod's Linux namespace modes.
    pub namespaces: Namespaces,
    /// The seccomp profile of the sandbox process, if there is one.
    pub seccomp: SecurityProfile,
    /// The UID of the sandbox process, if there is one.
    pub run_as_user: Option<i64>,
    /// The GID of the sandbox process.
    pub run_as_group: Option<i64>,
    /// Supplemental groups, including the pod's `fsGroup`.
    pub supplemental_groups: Vec<i64>,
    /// Whether any container of the pod is privileged.
    pub privileged: bool,
    /// The weight and limits of the pod cgroup: the sum over all containers plus the overhead. A limit is set
    /// only if every container has one.
    pub resources: Resources,
    /// The pod overhead from the RuntimeClass.
    pub overhead: Resources,
    /// The ID mapping of the pod's user namespace; `None` to use the host's user namespace. Runtimes report
    /// support in [`RuntimeCapabilities`](crate::RuntimeCapabilities).
    #[serde(default)]
    pub user_namespace: Option<IdRange>,
    /// The pod's SELinux label.
    #[serde(default)]
    pub selinux: Option<SeLinuxLabel>,
}

/// The sharing mode of a Linux namespace (CRI `NamespaceMode`).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum NamespaceMode {
    /// The namespace is shared by the pod's containers.
    #[default]
    Pod,
    /// Each container has its own namespace.
    Container,
    /// The host's namespace is used.
    Node,
    /// The namespace of the pod's container with this ID is used (for ephemeral containers).
    Target(String),
}

/// The modes of the network, PID and IPC namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Namespaces {
    /// The network namespace mode: `Pod` or `Node`.
    pub network: NamespaceMode,
    /// The PID namespace mode: `Container`, unless the pod sets `shareProcessNamespace` or `hostPID`.
    pub pid: NamespaceMode,
    /// The IPC namespace mode (System V IPC and POSIX message queues): `Pod` or `Node`.
    pub ipc: NamespaceMode,
}

/// A seccomp or AppArmor profile.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum SecurityProfile {
    /// No profile is applied.
    #[default]
    Unconfined,
    /// The runtime's default profile.
    RuntimeDefault,
    /// A profile on the node: an absolute path (seccomp) or a loaded profile's name (AppArmor).
    Localhost(String),
}

/// The contents of `/etc/resolv.conf`. If all three fields are empty, the runtime uses the host's file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsConfig {
    /// The DNS servers: the `nameserver` lines of `resolv.conf`.
    pub servers: Vec<String>,
    /// The DNS search domains: the `search` line of `resolv.conf`.
    pub searches: Vec<String>,
    /// The resolver options: the `options` line of `resolv.conf`.
    pub options: Vec<String>,
}

/// Transport protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

/// A host port that is forwarded to a container port.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PortMapping {
    /// Transport protocol.
    pub protocol: Protocol,
    /// The port inside the pod.
    pub container_port: u16,
    /// Port on the host; never 0.
    pub host_port: u16,
    /// The host IP to bind to; `None` means all addresses.
    pub host_ip: Option<IpAddr>,
}

/// The readiness of a sandbox to run containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum SandboxState {
    /// The sandbox's namespaces and network are set up.
    Ready,
    /// The sandbox is stopped or broken, and can only be stopped or removed.
    #[default]
    NotReady,
}

/// The status of a sandbox, as reported by the runtime.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SandboxStatus {
    /// The sandbox ID.
    pub id: SandboxId,
    /// The pod from the sandbox's configuration.
    pub pod: PodRef,
    /// The attempt number from the sandbox's configuration.
    pub attempt: u32,
    /// Whether the sandbox is ready.
    pub state: SandboxState,
    /// The time when the sandbox was created.
    pub created_at: Timestamp,
    /// The pod IPs, primary address first; empty for `hostNetwork` pods.
    pub ips: Vec<IpAddr>,
    /// The labels from the sandbox's configuration.
    pub labels: BTreeMap<String, String>,
    /// The annotations from the sandbox's configuration.
    pub annotations: BTreeMap<String, String>,
}

/// A filter for listing sandboxes. All set fields must match; the default matches every sandbox.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SandboxFilter {
    /// Matches only the sandbox with this ID.
    pub id: Option<SandboxId>,
    /// Matches only sandboxes of the pod with this UID.
    pub pod_uid: Option<String>,
    /// Matches only sandboxes in this state.
    pub state: Option<SandboxState>,
}

impl SandboxFilter {
    /// Creates a filter that matches the sandboxes of the pod with this UID.
    pub fn of_pod(uid: impl Into<String>) -> Self {
        Self { pod_uid: Some(uid.into()), ..Self::default() }
    }

    /// Returns whether `status` matches the filter. Runtimes should call this instead of reimplementing it.
    pub fn matches(&self, status: &SandboxStatus) -> bool {
        self.id.as_ref().is_none_or(|id| *id == status.id)
            && self.pod_uid.as_ref().is_none_or(|uid| *uid == status.pod.uid)
            && self.state.is_none_or(|state| state == status.state)
    }
}
