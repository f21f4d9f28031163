//! A container's device nodes and device cgroup rules.

use std::path::PathBuf;

use kube_node_host::oci;
use kube_node_host::oci::{DeviceKind, DeviceRule};
use kube_node_seam::Device;

use super::OciSpecInputs;

/// Returns the device nodes that a container gets in addition to the default ones.
pub(super) fn nodes(inputs: &OciSpecInputs<'_>) -> Result<Vec<oci::Device>, String> {
    let mut devices = inputs.config.devices.iter().map(node).collect::<Result<Vec<_>, _>>()?;
    if inputs.config.linux.security.privileged {
        devices.extend(host_devices());
    }
    Ok(devices)
}

pub(super) fn node(device: &Device) -> Result<oci::Device, String> {
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let meta = std::fs::metadata(&device.host_path)
        .map_err(|error| format!("device {}: {error}", device.host_path.display()))?;
    let kind = match meta.file_type() {
        kind if kind.is_block_device() => DeviceKind::Block,
        kind if kind.is_char_device() => DeviceKind::Character,
        _ => return Err(format!("{} is not a device", device.host_path.display())),
    };
    Ok(oci::Device {
        path: device.container_path.clone(),
        kind,
        major: rustix::fs::major(meta.rdev()),
        minor: rustix::fs::minor(meta.rdev()),
        file_mode: meta.mode() & 0o777,
        uid: meta.uid(),
        gid: meta.gid(),
    })
}

/// Lists the devices directly under the host's `/dev` for privileged containers, skipping the default devices.
fn host_devices() -> Vec<oci::Device> {
    const STANDARD: [&str; 8] = ["null", "zero", "full", "random", "urandom", "tty", "console", "ptmx"];
    let entries = std::fs::read_dir("/dev").into_iter().flatten().flatten();
    let others = entries.filter(|entry| !STANDARD.contains(&&*entry.file_name().to_string_lossy()));
    let device = |path: PathBuf| Device {
        container_path: path.clone(),
        host_path: path,
        permissions: "rwm".to_owned(),
    };
    others
        .filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()))
        .filter_map(|entry| node(&device(entry.path())).ok())
        .collect()
}

/// Returns the device cgroup rules. A privileged container may access every device; any other may `mknod` any
/// device, but use only the default devices and those assigned to it.
pub(super) fn rules(inputs: &OciSpecInputs<'_>, devices: &[oci::Device]) -> Vec<DeviceRule> {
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
    let rule = |kind: Option<DeviceKind>, major: Option<u32>, minor: Option<u32>, access: &str| DeviceRule {
        allow: true,
        kind,
        major,
        minor,
        access: access.to_owned(),
    };
    let allow_all = rule(None, None, None, "rwm");
    if inputs.config.linux.security.privileged {
        return vec![allow_all];
    }
    let mut rules = vec![DeviceRule { allow: false, ..allow_all }];
    rules.extend([DeviceKind::Character, DeviceKind::Block].map(|kind| rule(Some(kind), None, None, "m")));
    rules.extend(
        DEFAULT_ALLOWED.map(|(major, minor)| rule(Some(DeviceKind::Character), Some(major), minor, "rwm")),
    );
    rules.extend(inputs.config.devices.iter().zip(devices).map(|(requested, device)| {
        let access = if requested.permissions.is_empty() { "rwm" } else { &requested.permissions };
        rule(Some(device.kind), Some(device.major), Some(device.minor), access)
    }));
    rules
}
