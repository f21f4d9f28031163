//! Applies the container edits of CDI devices to an OCI runtime spec.

use std::num::NonZeroU32;

use kube_node_host::oci;
use kube_node_host::oci::{DeviceKind, Hooks, Spec, User};

use super::mounts::sort_parents_first;
use super::{SpecError, devices};
use crate::cdi::{CdiHook, CdiMount, ContainerEdits, DeviceNode};

/// The mode of a device node whose CDI spec gives none.
const DEFAULT_DEVICE_MODE: u32 = 0o666;

/// Applies CDI container edits to the spec, as other runtimes do. The edits override
/// the container's own settings.
pub(super) fn inject(spec: &mut Spec, edits: ContainerEdits) -> Result<(), SpecError> {
    for entry in edits.env {
        set_variable(&mut spec.process.env, entry)?;
    }

    for requested in &edits.device_nodes {
        let node = node(requested, &spec.process.user)?;
        if requested.permissions != "none" {
            spec.linux.resources.devices.push(devices::allow(&node, &requested.permissions));
        }
        spec.linux.devices.retain(|existing| existing.path != node.path);
        spec.linux.devices.push(node);
    }

    for requested in edits.mounts {
        spec.mounts.retain(|existing| existing.destination != requested.container_path);
        spec.mounts.push(mount(requested));
    }
    sort_parents_first(&mut spec.mounts);

    // A device never adds the container to root's group.
    let groups = &mut spec.process.user.additional_gids;
    for group in edits.additional_gids {
        if group != 0 && !groups.contains(&group) {
            groups.push(group);
        }
    }

    spec.hooks = hooks(edits.hooks)?;
    Ok(())
}

/// Appends the variable `NAME=VALUE`, and removes any other of that name.
fn set_variable(env: &mut Vec<String>, entry: String) -> Result<(), SpecError> {
    let prefix = match entry.split_once('=') {
        Some((name, _)) if !name.is_empty() => format!("{name}="),
        _ => return Err(SpecError::CdiVariable { entry }),
    };
    env.retain(|existing| !existing.starts_with(&prefix));
    env.push(entry);
    Ok(())
}

/// Converts a CDI device node. Unless it says otherwise, it belongs to the container's user.
fn node(requested: &DeviceNode, user: &User) -> Result<oci::Device, SpecError> {
    let DeviceId { kind, major, minor } = identify(requested)?;
    Ok(oci::Device {
        path: requested.path.clone(),
        kind,
        major,
        minor,
        file_mode: requested.file_mode.unwrap_or(DEFAULT_DEVICE_MODE),
        uid: requested.uid.unwrap_or(user.uid),
        gid: requested.gid.unwrap_or(user.gid),
    })
}

/// The type and the numbers of a device.
struct DeviceId {
    kind: DeviceKind,
    major: u32,
    minor: u32,
}

/// Determines which device a CDI node means. What the node leaves out is taken from the host's device.
fn identify(requested: &DeviceNode) -> Result<DeviceId, SpecError> {
    let path = &requested.path;
    let kind = match requested.kind.as_str() {
        "" => None,
        "c" | "u" => Some(DeviceKind::Character),
        "b" => Some(DeviceKind::Block),
        other => return Err(SpecError::CdiDeviceType { path: path.clone(), kind: other.to_owned() }),
    };

    // A number that the CDI spec omits is read as 0.
    let major = NonZeroU32::new(requested.major);
    let minor = NonZeroU32::new(requested.minor);

    // With a type and a major number, the node is complete, and 0 counts as its real minor number.
    if let Some(kind) = kind
        && let Some(major) = major
    {
        return Ok(DeviceId { kind, major: major.get(), minor: requested.minor });
    }

    let on_host = devices::node(requested.host_path.as_ref().unwrap_or(path), path)?;
    if kind.is_some_and(|kind| kind != on_host.kind) {
        return Err(SpecError::CdiDeviceMismatch { path: path.clone() });
    }
    Ok(DeviceId {
        kind: on_host.kind,
        major: major.map_or(on_host.major, NonZeroU32::get),
        minor: minor.map_or(on_host.minor, NonZeroU32::get),
    })
}

fn mount(requested: CdiMount) -> oci::Mount {
    let is_bind = matches!(requested.kind.as_str(), "" | "none")
        || requested.options.iter().any(|option| option == "bind" || option == "rbind");
    oci::Mount {
        destination: requested.container_path,
        kind: if is_bind { "bind".to_owned() } else { requested.kind },
        source: requested.host_path,
        options: requested.options,
    }
}

fn hooks(mut requested: Vec<CdiHook>) -> Result<Hooks, SpecError> {
    // The deprecated `prestart` hooks run right before the `createRuntime` hooks. The sort is stable, so it only
    // moves them to the front.
    requested.sort_by_key(|hook| hook.hook_name != "prestart");

    let mut hooks = Hooks::default();
    for CdiHook { hook_name, path, args, env, timeout } in requested {
        let list = match hook_name.as_str() {
            "prestart" | "createRuntime" => &mut hooks.create_runtime,
            "poststart" => &mut hooks.poststart,
            "poststop" => &mut hooks.poststop,
            "createContainer" => &mut hooks.create_container,
            "startContainer" => &mut hooks.start_container,
            _ => return Err(SpecError::CdiHook { path, stage: hook_name }),
        };
        list.push(oci::Hook { path, args, env, timeout });
    }
    Ok(hooks)
}

#[cfg(test)]
mod tests;
