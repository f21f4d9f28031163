//! Container configuration and status types.

use std::{collections::BTreeMap, path::PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{NamespaceMode, Namespaces, Resources, SandboxId, SeLinuxLabel, SecurityProfile};

/// An opaque container ID assigned by the runtime, unique on the node while the container exists.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ContainerId(pub String);

impl std::fmt::Display for ContainerId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// An image digest or ID, as returned by [`ImageService::pull`](super::ImageService::pull) and
/// [`ImageService::status`](super::ImageService::status).
pub type ImageRef = String;

/// The configuration for creating a container (CRI `ContainerConfig`).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerConfig {
    /// The container's name in the pod.
    pub name: String,
    /// The number of earlier containers with this name in the pod, starting at 0.
    pub attempt: u32,
    /// The image reference that `pull` or `status` returned.
    pub image: ImageRef,
    /// The image name from the pod spec, kept for the container status.
    pub user_image: String,
    /// Overrides the image's entrypoint if not empty.
    pub command: Vec<String>,
    /// Overrides the image's command if not empty. If `command` is set and `args` is empty, the image's
    /// command is ignored too.
    pub args: Vec<String>,
    /// The working directory; if empty, the image's default is used.
    pub working_dir: String,
    /// Environment variables, added in order to the image's. A later entry overrides earlier entries and the image.
    pub envs: Vec<(String, String)>,
    /// Volume mounts, applied in order.
    pub mounts: Vec<Mount>,
    /// Host devices to expose in the container.
    pub devices: Vec<Device>,
    /// Container Device Interface (CDI) device names, e.g. `example.com/gpu=0`. Runtimes report support
    /// in [`RuntimeCapabilities`](crate::RuntimeCapabilities).
    #[serde(default)]
    pub cdi_devices: Vec<String>,
    /// The log file path relative to the sandbox's `log_dir`, e.g. `web/0.log`; the runtime creates its
    /// parent directory. Each output line is written in the CRI log format:
    /// `2006-01-02T15:04:05.999999999Z stdout F text` (`P` for a partial line). The path is empty if the
    /// sandbox has no `log_dir`. The runtime then writes no file, and may keep the output for
    /// [`RuntimeStreams::logs`](crate::RuntimeStreams::logs).
    pub log_path: PathBuf,
    /// Whether standard input stays open for `attach`.
    pub stdin: bool,
    /// Whether standard input closes after the first attached session.
    pub stdin_once: bool,
    /// Whether to allocate a TTY for the process.
    pub tty: bool,
    /// Labels, returned unchanged by [`Runtime::containers`](super::Runtime::containers).
    pub labels: BTreeMap<String, String>,
    /// Annotations, returned unchanged in the container status.
    pub annotations: BTreeMap<String, String>,
    /// Linux-specific configuration.
    pub linux: ContainerLinux,
}

/// A host directory or file mounted into a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Mount {
    /// The mount source. The kubelet has already resolved symlinks and, if requested, created the path.
    pub host_path: PathBuf,
    /// The mount target. The runtime creates the mount point as a file or directory, matching the source.
    pub container_path: PathBuf,
    /// Whether the volume is mounted read-only in the container.
    pub read_only: bool,
    /// Whether submounts are read-only too.
    pub recursive_read_only: bool,
    /// The mount propagation mode between host and container.
    pub propagation: MountPropagation,
    /// Whether the runtime relabels the mounted files for SELinux.
    pub selinux_relabel: bool,
    /// Whether the files are already owned by the host IDs of the pod's user namespace, so that the mount is
    /// not idmapped. Only relevant for pods with a user namespace.
    #[serde(default)]
    pub host_ids: bool,
    /// An image to mount read-only instead of `host_path`. Runtimes report support in
    /// [`RuntimeCapabilities`](crate::RuntimeCapabilities).
    #[serde(default)]
    pub image: Option<ImageMount>,
}

/// An image volume.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ImageMount {
    /// The image reference that `pull` or `status` returned.
    pub image: ImageRef,
    /// The image name from the pod spec.
    pub user_image: String,
    /// The path within the image to mount, which must exist; empty for the whole image.
    pub sub_path: PathBuf,
}

/// Mount propagation as in `pod.spec.containers[].volumeMounts[].mountPropagation`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum MountPropagation {
    /// No mounts propagate between the host and the container (`rprivate`).
    #[default]
    Private,
    /// Mounts propagate from the host to the container (`rslave`).
    HostToContainer,
    /// Mounts propagate in both directions (`rshared`).
    Bidirectional,
}

/// A host device node exposed in a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Device {
    /// The device path on the host.
    pub host_path: PathBuf,
    /// The device path in the container.
    pub container_path: PathBuf,
    /// Device cgroup permissions: any combination of `r`, `w` and `m`.
    pub permissions: String,
}

/// The Linux-specific part of a [`ContainerConfig`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerLinux {
    /// The container's cgroup limits.
    pub resources: Resources,
    /// The container's security context.
    pub security: ContainerSecurity,
}

/// Linux capabilities relative to the runtime's default set. Names omit the `CAP_` prefix, and `ALL` is accepted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Capabilities {
    /// Capabilities to add.
    pub add: Vec<String>,
    /// Capabilities to drop.
    pub drop: Vec<String>,
}

/// A container's security context: the identity and privileges of its process.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerSecurity {
    /// Linux capabilities to add or drop.
    pub capabilities: Capabilities,
    /// Whether the container is privileged: unrestricted, with access to all host devices.
    pub privileged: bool,
    /// The UID. Takes precedence over `run_as_username`; if neither is set, the image's user applies.
    pub run_as_user: Option<i64>,
    /// The GID. Defaults to the user's primary group in the image, or else 0.
    pub run_as_group: Option<i64>,
    /// The user name, resolved in the image.
    pub run_as_username: Option<String>,
    /// Supplemental GIDs, added to the user's groups from the image.
    pub supplemental_groups: Vec<i64>,
    /// Whether to ignore the user's groups from the image (`supplementalGroupsPolicy: Strict`). Runtimes
    /// report support in [`RuntimeCapabilities`](crate::RuntimeCapabilities).
    #[serde(default)]
    pub strict_groups: bool,
    /// Whether the root file system is read-only.
    pub readonly_rootfs: bool,
    /// Whether to set the `no_new_privs` flag on the process.
    pub no_new_privs: bool,
    /// The seccomp profile; ignored for privileged containers. Runtimes report support in
    /// [`RuntimeCapabilities`](crate::RuntimeCapabilities).
    pub seccomp: SecurityProfile,
    /// The AppArmor profile; ignored if the kernel lacks AppArmor. It is `RuntimeDefault` if the pod
    /// specifies no profile.
    pub apparmor: SecurityProfile,
    /// Whether the AppArmor profile is only a default that the pod did not request, so the container may run
    /// unconfined if the profile cannot be applied.
    #[serde(default)]
    pub apparmor_optional: bool,
    /// The SELinux label; ignored if the kernel lacks SELinux. Runtimes report support in
    /// [`RuntimeCapabilities`](crate::RuntimeCapabilities).
    #[serde(default)]
    pub selinux: Option<SeLinuxLabel>,
    /// Paths to mask in the container.
    pub masked_paths: Vec<String>,
    /// Paths to make read-only in the container.
    pub readonly_paths: Vec<String>,
    /// The Linux namespace modes; the network and IPC modes equal the sandbox's.
    pub namespaces: Namespaces,
}

impl ContainerSecurity {
    /// Returns whether the container shares the pod's PID namespace.
    pub fn shares_pid(&self) -> bool {
        self.namespaces.pid == NamespaceMode::Pod
    }
}

/// The lifecycle state of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ContainerState {
    /// The container was created but not started.
    Created,
    /// The container's process is running.
    Running,
    /// The container's process has exited, and the exit code is known.
    Exited,
    /// The runtime cannot determine the container's state.
    #[default]
    Unknown,
}

/// The reason why a container terminated, as in `containerStatuses[].state.terminated.reason`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ContainerReason {
    /// The container has not terminated: it is created or running.
    #[default]
    None,
    /// The container exited with code 0.
    Completed,
    /// The container exited with a non-zero code or was killed by a signal (128 + signal number).
    Error,
    /// The container was OOM-killed; the exit code is 137.
    OomKilled,
    /// The container's process failed to start. `message` has the cause, and the exit code is 128.
    StartError,
}

impl ContainerReason {
    /// Returns the reason string used in the API; empty for [`ContainerReason::None`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Completed => "Completed",
            Self::Error => "Error",
            Self::OomKilled => "OOMKilled",
            Self::StartError => "StartError",
        }
    }
}

/// The status of a container, as reported by the runtime.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerStatus {
    /// The container ID.
    pub id: ContainerId,
    /// The ID of the container's sandbox.
    pub sandbox: SandboxId,
    /// The name from the container's configuration.
    pub name: String,
    /// The attempt number from the container's configuration.
    pub attempt: u32,
    /// The container's lifecycle state.
    pub state: ContainerState,
    /// The time when the container was created.
    pub created_at: Timestamp,
    /// The time when the container's process started.
    pub started_at: Option<Timestamp>,
    /// The time when the container's process exited.
    pub finished_at: Option<Timestamp>,
    /// The exit code; only meaningful once the container has exited.
    pub exit_code: i32,
    /// The termination reason.
    pub reason: ContainerReason,
    /// A human-readable message about the container's state.
    pub message: String,
    /// The image name from the pod spec: [`ContainerConfig::user_image`].
    pub image: String,
    /// The image's digest or ID, such as [`ContainerConfig::image`].
    pub image_ref: ImageRef,
    /// The labels from the container's configuration.
    pub labels: BTreeMap<String, String>,
    /// The annotations from the container's configuration.
    pub annotations: BTreeMap<String, String>,
    /// The absolute path of the log file: the sandbox's `log_dir` joined with [`ContainerConfig::log_path`], or
    /// empty if that is empty.
    pub log_path: PathBuf,
}

/// A filter for listing containers. All set fields must match; the default matches every container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerFilter {
    /// Matches only the container with this ID.
    pub id: Option<ContainerId>,
    /// Matches only containers in this sandbox.
    pub sandbox: Option<SandboxId>,
    /// Matches only containers in this state.
    pub state: Option<ContainerState>,
    /// Matches only containers that have all of these labels.
    pub labels: BTreeMap<String, String>,
}

impl ContainerFilter {
    /// Creates a filter that matches the container with this ID.
    pub fn by_id(id: ContainerId) -> Self {
        Self { id: Some(id), ..Self::default() }
    }

    /// Returns whether `status` matches the filter. Runtimes should call this instead of reimplementing it.
    pub fn matches(&self, status: &ContainerStatus) -> bool {
        self.id.as_ref().is_none_or(|id| *id == status.id)
            && self.sandbox.as_ref().is_none_or(|id| *id == status.sandbox)
            && self.state.is_none_or(|state| state == status.state)
            && self.labels.iter().all(|(k, v)| status.labels.get(k) == Some(v))
    }
}
