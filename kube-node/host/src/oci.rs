//! The subset of the OCI runtime spec (version 1.0.2) that the shim reads. Fields keep the spec's names, so a
//! bundle's `config.json` is valid for any OCI runtime.
//!
//! Features without a field here are unsupported, so the shim never silently ignores part of a spec. The mount
//! type `image` and the mount option `copyup` are extensions, and the user namespace belongs to the shim.

mod hooks;
mod seccomp;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use hooks::{Hook, Hooks};
pub use seccomp::{Seccomp, SeccompAction, SeccompArg, SeccompOperator, Syscall};

/// The mount type for image layers. The `lowerdir` option lists the layers, and the source is a path inside them.
pub const IMAGE_MOUNT_TYPE: &str = "image";
/// A bind mount option: the source is first created as a copy of the root file system's content at the destination.
pub const COPY_UP: &str = "copyup";
/// A bind mount option: the mount is idmapped with the pod's user namespace.
pub const ID_MAP: &str = "idmap";

/// A container's OCI runtime configuration (`config.json`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The version of the OCI runtime spec.
    pub oci_version: String,
    /// The container's init process.
    pub process: Process,
    /// The container's root file system.
    pub root: Root,
    /// The mounts on top of the root file system, in mount order.
    pub mounts: Vec<Mount>,
    /// The Linux-specific configuration.
    pub linux: Linux,
    /// The programs that run at points of the container's lifecycle.
    #[serde(default, skip_serializing_if = "Hooks::is_empty")]
    pub hooks: Hooks,
}

/// The configuration of a process in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Process {
    /// Whether the process has a terminal attached.
    pub terminal: bool,
    /// The user and groups that the process runs as.
    pub user: User,
    /// The executable, looked up in the `PATH` of `env`, and its arguments.
    pub args: Vec<String>,
    /// Environment variables as `NAME=value`.
    pub env: Vec<String>,
    /// The working directory, which is created if missing.
    pub cwd: PathBuf,
    /// The process's Linux capabilities.
    pub capabilities: Capabilities,
    /// Whether to set `no_new_privs`, so that the process cannot gain privileges through `execve`.
    pub no_new_privileges: bool,
    /// The OOM score adjustment, from -1000 to 1000. A value that the kernel rejects is replaced by the
    /// nearest accepted value.
    pub oom_score_adj: i32,
    /// The name of the process's AppArmor profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apparmor_profile: Option<String>,
}

/// The numeric user and group IDs of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// The user ID.
    pub uid: u32,
    /// The primary group ID.
    pub gid: u32,
    /// The supplementary group IDs.
    pub additional_gids: Vec<u32>,
}

/// Linux capability sets, as `CAP_…` names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capabilities {
    /// The bounding set: the limit on the capabilities that the process can ever gain.
    pub bounding: Vec<String>,
    /// The effective set, which the kernel uses for permission checks.
    pub effective: Vec<String>,
    /// The permitted set: the capabilities that the process may make effective.
    pub permitted: Vec<String>,
    /// The inheritable set, kept across `execve` of a binary with matching inheritable file capabilities.
    pub inheritable: Vec<String>,
    /// The ambient set, kept across `execve` of ordinary binaries.
    pub ambient: Vec<String>,
}

/// A container's root file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// The rootfs directory in the bundle, where the shim mounts the image's layers.
    pub path: PathBuf,
    /// Whether the root file system is read-only. Mounts on top of it are not affected.
    pub readonly: bool,
}

/// A mount in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// The mount point inside the container.
    pub destination: PathBuf,
    /// The file system type: `bind` for a host file or directory, `cgroup` for the container's view of its cgroups.
    #[serde(rename = "type")]
    pub kind: String,
    /// The host path for a `bind` mount; otherwise the source shown in `/proc/mounts`.
    pub source: PathBuf,
    /// Mount options. Options other than the generic mount flags are passed to the file system.
    pub options: Vec<String>,
}

/// The Linux-specific part of a container's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Linux {
    /// The container's cgroup path, relative to each hierarchy's root.
    pub cgroups_path: String,
    /// The namespaces to create or join. Namespaces that are not listed are inherited from the shim.
    pub namespaces: Vec<Namespace>,
    /// Files and directories whose content is hidden from the container.
    pub masked_paths: Vec<PathBuf>,
    /// Files and directories that are read-only in the container.
    pub readonly_paths: Vec<PathBuf>,
    /// Cgroup limits and device rules.
    pub resources: Resources,
    /// Device nodes to create in addition to the default devices.
    pub devices: Vec<Device>,
    /// The mount propagation between the root file system and mount namespaces created inside the container.
    /// Defaults to private.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rootfs_propagation: Option<Propagation>,
    /// The seccomp filter of all processes in the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp: Option<Seccomp>,
}

/// A mount propagation mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Propagation {
    /// Mounts do not propagate.
    Private,
    /// Mounts propagate inwards only.
    Slave,
    /// Mounts propagate in both directions.
    Shared,
}

/// A Linux namespace to create or join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// The namespace type.
    #[serde(rename = "type")]
    pub kind: NamespaceKind,
    /// The path of the namespace to join. If unset, a new namespace is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<PathBuf>,
}

/// The per-container namespace types. All other namespaces belong to the pod and are inherited from the shim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NamespaceKind {
    /// The mount namespace, which is always newly created.
    Mount,
    /// The PID namespace.
    Pid,
    /// The cgroup namespace, which is always newly created.
    Cgroup,
}

/// A device node to create in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Device {
    /// The device's path inside the container.
    pub path: PathBuf,
    /// The device type: block or character.
    #[serde(rename = "type")]
    pub kind: DeviceKind,
    /// The major device number.
    pub major: u32,
    /// The minor device number.
    pub minor: u32,
    /// The permission bits of the device node.
    pub file_mode: u32,
    /// The UID of the device node's owner.
    pub uid: u32,
    /// The GID of the device node's group.
    pub gid: u32,
}

/// The type of a device node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceKind {
    /// A block device.
    #[serde(rename = "b")]
    Block,
    /// A character device.
    #[serde(rename = "c")]
    Character,
}

/// A device cgroup rule. Later rules override earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRule {
    /// Whether the rule allows or denies access.
    pub allow: bool,
    /// The device type to match; `None` matches all.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<DeviceKind>,
    /// The major number to match; `None` matches all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub major: Option<u32>,
    /// The minor number to match; `None` matches all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minor: Option<u32>,
    /// The access to match: any of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
}

/// Cgroup resource limits. Unset limits are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Resources {
    /// Device cgroup rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceRule>,
    /// Memory and swap limits.
    pub memory: Memory,
    /// CPU limits and cpuset.
    pub cpu: Cpu,
    /// The PID limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids: Option<Pids>,
    /// Hugepage limits, one per page size.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hugepage_limits: Vec<HugepageLimit>,
    /// Additional cgroup v2 files and the values to write to them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unified: BTreeMap<String, String>,
}

/// Cgroup memory limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The memory limit in bytes; negative for unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<i64>,
    /// The memory plus swap limit in bytes. A value equal to `limit` disables swap, and a negative value is
    /// unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swap: Option<i64>,
}

/// Cgroup CPU limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cpu {
    /// The relative CPU weight as cgroup v1 shares (2 to 262144).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shares: Option<u64>,
    /// The CFS quota in microseconds per period; negative for unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<i64>,
    /// The CFS period in microseconds. Defaults to 100000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period: Option<u64>,
    /// The cpuset's CPUs, such as `0-3,7`; empty if unset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cpus: String,
    /// The cpuset's NUMA memory nodes; empty if unset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mems: String,
}

/// The cgroup limit on the number of processes and threads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pids {
    /// The maximum number of processes and threads; zero or negative for unlimited.
    pub limit: i64,
}

/// The hugepage limit for one page size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HugepageLimit {
    /// The page size in the kernel's notation, such as `2MB`.
    pub page_size: String,
    /// The hugepage limit in bytes.
    pub limit: u64,
}
