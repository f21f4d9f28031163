//! A container's device nodes and device cgroup rules.

use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use kube_node_host::oci;
use kube_node_host::oci::{DeviceKind, DeviceRule};
use kube_node_seam::{ContainerConfig, Device};

/// The devices of the host that a privileged container does not get, because it has its own.
const OWN_DEVICES: [&str; 8] = ["null", "zero", "full", "random", "urandom", "tty", "console", "ptmx"];
/// The directories that are not searched for devices: separate filesystems, and the state of LXC and udev.
const SKIPPED_DIRS: [&str; 7] = ["pts", "shm", "fd", "mqueue", ".lxc", ".lxd-mounts", ".udev"];
/// The maximum nesting of device directories.
const MAX_DEPTH: usize = 8;

/// Returns the device nodes that a container gets in addition to the default ones, and its device cgroup rules.
pub(super) fn nodes_and_rules(
    config: &ContainerConfig,
) -> Result<(Vec<oci::Device>, Vec<DeviceRule>), String> {
    let mut nodes = Vec::new();
    let mut rules = default_rules();
    for requested in &config.devices {
        let found = requested_nodes(requested)?;
        rules.extend(found.iter().map(|node| allow(node, &requested.permissions)));
        nodes.extend(found);
    }
    if config.linux.security.privileged {
        let dev = Path::new("/dev");
        let is_own = |node: &oci::Device| OWN_DEVICES.iter().any(|name| node.path == dev.join(name));
        nodes.extend(nodes_below(dev, dev, MAX_DEPTH).into_iter().filter(|node| !is_own(node)));
        rules = vec![rule(None, None, None, "rwm")];
    }
    Ok((nodes, rules))
}

/// Returns the node of a requested device, or all nodes below it if it is a directory such as `/dev/dri`.
fn requested_nodes(Device { host_path, container_path, .. }: &Device) -> Result<Vec<oci::Device>, String> {
    let path = if container_path.as_os_str().is_empty() { host_path } else { container_path };
    match host_path.is_dir() {
        true => Ok(nodes_below(host_path, path, MAX_DEPTH)),
        false => Ok(vec![node(host_path, path)?]),
    }
}

/// Returns a node at `path` in the container for the device at `host_path`.
pub(super) fn node(host_path: &Path, path: &Path) -> Result<oci::Device, String> {
    let meta = fs::metadata(host_path).map_err(|error| format!("device {}: {error}", host_path.display()))?;
    to_node(&meta, path).ok_or_else(|| format!("{} is not a device", host_path.display()))
}

/// Lists the devices below `host_dir` as nodes below `dir`, without following symlinks.
fn nodes_below(host_dir: &Path, dir: &Path, depth: usize) -> Vec<oci::Device> {
    let mut nodes = Vec::new();
    for entry in fs::read_dir(host_dir).into_iter().flatten().flatten() {
        // The device may have been unplugged in the meantime.
        let Ok(meta) = entry.metadata() else { continue };
        let name = entry.file_name();
        if !meta.is_dir() {
            nodes.extend(to_node(&meta, &dir.join(name)));
        } else if depth > 0 && !SKIPPED_DIRS.iter().any(|skipped| name == *skipped) {
            nodes.extend(nodes_below(&entry.path(), &dir.join(name), depth - 1));
        }
    }
    nodes
}

fn to_node(meta: &Metadata, path: &Path) -> Option<oci::Device> {
    let kind = match meta.file_type() {
        kind if kind.is_block_device() => DeviceKind::Block,
        kind if kind.is_char_device() => DeviceKind::Character,
        _ => return None,
    };
    Some(oci::Device {
        path: path.to_owned(),
        kind,
        major: rustix::fs::major(meta.rdev()),
        minor: rustix::fs::minor(meta.rdev()),
        file_mode: meta.mode() & 0o777,
        uid: meta.uid(),
        gid: meta.gid(),
    })
}

/// Returns the rule that allows access to a node. Empty `permissions` allow everything.
pub(super) fn allow(node: &oci::Device, permissions: &str) -> DeviceRule {
    let access = if permissions.is_empty() { "rwm" } else { permissions };
    rule(Some(node.kind), Some(node.major), Some(node.minor), access)
}

fn rule(kind: Option<DeviceKind>, major: Option<u32>, minor: Option<u32>, access: &str) -> DeviceRule {
    DeviceRule { allow: true, kind, major, minor, access: access.to_owned() }
}

/// Returns the rules of an unprivileged container, which may `mknod` any device but use only the default ones.
fn default_rules() -> Vec<DeviceRule> {
    /// The major and minor numbers of null, zero, full, random, urandom, tty, console, ptmx, tun and all
    /// pseudo-terminals.
    const DEFAULT_ALLOWED: [(u32, Option<u32>); 10] = [
        (1, Some(3)),
        (1, Some(5)),
        (1, Some(7)),
        (1, Some(8)),
        (1, Some(9)),
        (5, Some(0)),
        (5, Some(1)),
        (5, Some(2)),
        (10, Some(200)),
        (136, None),
    ];
    let mut rules = vec![DeviceRule { allow: false, ..rule(None, None, None, "rwm") }];
    rules.extend([DeviceKind::Character, DeviceKind::Block].map(|kind| rule(Some(kind), None, None, "m")));
    rules.extend(
        DEFAULT_ALLOWED.map(|(major, minor)| rule(Some(DeviceKind::Character), Some(major), minor, "rwm")),
    );
    rules
}
