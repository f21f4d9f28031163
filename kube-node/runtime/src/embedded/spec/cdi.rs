//! Applies the container edits of CDI devices to an OCI runtime spec.

use kube_node_host::oci;
use kube_node_host::oci::{DeviceKind, Hooks, Spec, User};

use super::devices;
use crate::cdi::{CdiHook, CdiMount, ContainerEdits, DeviceNode};

/// Applies CDI container edits to the spec, as other runtimes do. The edits override
/// the container's own settings.
pub(super) fn inject(spec: &mut Spec, edits: ContainerEdits) -> Result<(), String> {
    for entry in edits.env {
        let Some((name, _)) = entry.split_once('=').filter(|(name, _)| !name.is_empty()) else {
            return Err(format!("CDI: invalid environment variable {entry:?}"));
        };
        let prefix = format!("{name}=");
        spec.process.env.retain(|existing| !existing.starts_with(&prefix));
        spec.process.env.push(entry);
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
    // Mount parent directories first, so that they do not hide nested mounts.
    spec.mounts.sort_by_key(|mount| mount.destination.components().count());
    let groups = &mut spec.process.user.additional_gids;
    for group in edits.additional_gids {
        if group != 0 && !groups.contains(&group) {
            groups.push(group);
        }
    }
    spec.hooks = hooks(edits.hooks)?;
    Ok(())
}

fn node(requested: &DeviceNode, user: &User) -> Result<oci::Device, String> {
    let path = requested.path.display();
    let kind = match requested.kind.as_str() {
        "" => None,
        "c" | "u" => Some(DeviceKind::Character),
        "b" => Some(DeviceKind::Block),
        other => return Err(format!("CDI device {path}: type {other:?} is not supported")),
    };
    let (kind, major, minor) = match kind {
        Some(kind) if requested.major != 0 => (kind, requested.major, requested.minor),
        _ => {
            let host_path = requested.host_path.as_ref().unwrap_or(&requested.path);
            let found = devices::node(host_path, &requested.path)?;
            if kind.is_some_and(|kind| kind != found.kind) {
                return Err(format!("CDI device {path}: it is of another type on the host"));
            }
            let or = |specified, on_host| if specified == 0 { on_host } else { specified };
            (found.kind, or(requested.major, found.major), or(requested.minor, found.minor))
        }
    };
    Ok(oci::Device {
        path: requested.path.clone(),
        kind,
        major,
        minor,
        file_mode: requested.file_mode.unwrap_or(0o666),
        uid: requested.uid.unwrap_or(user.uid),
        gid: requested.gid.unwrap_or(user.gid),
    })
}

fn mount(requested: CdiMount) -> oci::Mount {
    let binds = |option: &String| matches!(option.as_str(), "bind" | "rbind");
    let is_bind = matches!(requested.kind.as_str(), "" | "none") || requested.options.iter().any(binds);
    oci::Mount {
        destination: requested.container_path,
        kind: if is_bind { "bind".to_owned() } else { requested.kind },
        source: requested.host_path,
        options: requested.options,
    }
}

fn hooks(mut requested: Vec<CdiHook>) -> Result<Hooks, String> {
    let mut hooks = Hooks::default();
    // The deprecated `prestart` hooks run right before the `createRuntime` hooks.
    requested.sort_by_key(|hook| hook.hook_name != "prestart");
    for CdiHook { hook_name, path, args, env, timeout } in requested {
        let list = match hook_name.as_str() {
            "prestart" | "createRuntime" => &mut hooks.create_runtime,
            "poststart" => &mut hooks.poststart,
            "poststop" => &mut hooks.poststop,
            "createContainer" => &mut hooks.create_container,
            "startContainer" => &mut hooks.start_container,
            other => return Err(format!("CDI hook {}: {other:?} is not supported", path.display())),
        };
        list.push(oci::Hook { path, args, env, timeout });
    }
    Ok(hooks)
}

#[cfg(test)]
mod tests;
