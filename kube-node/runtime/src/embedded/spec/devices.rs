//! A container's device nodes and device cgroup rules.

use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use kube_node_host::oci;
use kube_node_host::oci::{DeviceKind, DeviceRule};
use kube_node_seam::{ContainerConfig, Device};

use super::SpecError;
use crate::image::file_names::dir_entries;

/// The devices of the host that a privileged container does not get, because it has its own.
const OWN_DEVICES: [&str; 8] = ["null", "zero", "full", "random", "urandom", "tty", "console", "ptmx"];
/// The directories that are not searched for devices: separate filesystems, and the state of LXC and udev.
const SKIPPED_DIRS: [&str; 7] = ["pts", "shm", "fd", "mqueue", ".lxc", ".lxd-mounts", ".udev"];
/// The maximum nesting of device directories.
const MAX_DEPTH: usize = 8;

/// The permission to read, write and `mknod` a device.
const FULL_ACCESS: &str = "rwm";
const MKNOD_ACCESS: &str = "m";

/// The major and minor numbers of the character devices that every container may use.
const DEFAULT_ALLOWED: [(u32, Option<u32>); 10] = [
    (1, Some(3)),    // null
    (1, Some(5)),    // zero
    (1, Some(7)),    // full
    (1, Some(8)),    // random
    (1, Some(9)),    // urandom
    (5, Some(0)),    // tty
    (5, Some(1)),    // console
    (5, Some(2)),    // ptmx
    (10, Some(200)), // tun
    (136, None),     // all pseudo-terminals
];

/// Returns the device nodes that a container gets in addition to the default ones, and its device cgroup rules.
pub(super) fn nodes_and_rules(
    config: &ContainerConfig,
) -> Result<(Vec<oci::Device>, Vec<DeviceRule>), SpecError> {
    let mut nodes = Vec::new();
    let mut rules = default_rules();
    for requested in &config.devices {
        for node in requested_nodes(requested)? {
            rules.push(allow(&node, &requested.permissions));
            nodes.push(node);
        }
    }

    if config.linux.security.privileged {
        nodes.extend(host_nodes());
        rules = vec![allow_all(FULL_ACCESS)];
    }
    Ok((nodes, rules))
}

/// Returns a node at `path` in the container for the device at `host_path`.
pub(super) fn node(host_path: &Path, path: &Path) -> Result<oci::Device, SpecError> {
    let metadata = fs::metadata(host_path)
        .map_err(|source| SpecError::UnreadableDevice { path: host_path.to_owned(), source })?;
    to_node(&metadata, path).ok_or_else(|| SpecError::NotADevice { path: host_path.to_owned() })
}

/// Returns the rule that allows access to a node. Empty `permissions` allow everything.
pub(super) fn allow(node: &oci::Device, permissions: &str) -> DeviceRule {
    let access = if permissions.is_empty() { FULL_ACCESS } else { permissions };
    DeviceRule {
        kind: Some(node.kind),
        major: Some(node.major),
        minor: Some(node.minor),
        ..allow_all(access)
    }
}

/// Returns the node of a requested device, or all nodes below it if it is a directory such as `/dev/dri`.
fn requested_nodes(device: &Device) -> Result<Vec<oci::Device>, SpecError> {
    let Device { host_path, container_path, .. } = device;
    let path = if container_path.is_empty() { host_path } else { container_path };
    if host_path.is_dir() {
        return Ok(nodes_below(host_path, path, MAX_DEPTH));
    }
    Ok(vec![node(host_path, path)?])
}

/// Returns the host's devices, as a privileged container gets them.
fn host_nodes() -> Vec<oci::Device> {
    let dev = Path::new("/dev");
    let mut nodes = nodes_below(dev, dev, MAX_DEPTH);
    nodes.retain(|node| !OWN_DEVICES.iter().any(|name| node.path == dev.join(name)));
    nodes
}

/// Lists the devices below `host_dir` as nodes below `dir`, without following symlinks.
fn nodes_below(host_dir: &Path, dir: &Path, depth: usize) -> Vec<oci::Device> {
    let mut nodes = Vec::new();
    for entry in dir_entries(host_dir) {
        // The device may have been unplugged in the meantime.
        let Ok(metadata) = entry.metadata() else { continue };
        let name = entry.file_name();
        let path = dir.join(&name);

        if let Some(node) = to_node(&metadata, &path) {
            nodes.push(node);
        } else if metadata.is_dir() && depth > 0 && !SKIPPED_DIRS.iter().any(|skipped| name == *skipped) {
            nodes.extend(nodes_below(&entry.path(), &path, depth - 1));
        }
    }
    nodes
}

/// Returns a node at `path` that copies a host file, unless that is no device.
fn to_node(metadata: &Metadata, path: &Path) -> Option<oci::Device> {
    let kind = match metadata.file_type() {
        kind if kind.is_block_device() => DeviceKind::Block,
        kind if kind.is_char_device() => DeviceKind::Character,
        _ => return None,
    };
    Some(oci::Device {
        path: path.to_owned(),
        kind,
        major: rustix::fs::major(metadata.rdev()),
        minor: rustix::fs::minor(metadata.rdev()),
        file_mode: metadata.mode() & 0o777,
        uid: metadata.uid(),
        gid: metadata.gid(),
    })
}

/// Returns the rules of an unprivileged container, which may `mknod` any device but use only the default ones.
fn default_rules() -> Vec<DeviceRule> {
    let mut rules = vec![
        DeviceRule { allow: false, ..allow_all(FULL_ACCESS) },
        DeviceRule { kind: Some(DeviceKind::Character), ..allow_all(MKNOD_ACCESS) },
        DeviceRule { kind: Some(DeviceKind::Block), ..allow_all(MKNOD_ACCESS) },
    ];
    for (major, minor) in DEFAULT_ALLOWED {
        let kind = Some(DeviceKind::Character);
        rules.push(DeviceRule { kind, major: Some(major), minor, ..allow_all(FULL_ACCESS) });
    }
    rules
}

/// Returns the rule that allows `access` to all devices.
fn allow_all(access: &str) -> DeviceRule {
    DeviceRule { allow: true, kind: None, major: None, minor: None, access: access.to_owned() }
}
