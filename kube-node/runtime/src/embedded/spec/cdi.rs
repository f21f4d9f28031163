//! What CDI devices change in a specification.

use kube_node_host::oci;
use kube_node_host::oci::{DeviceKind, DeviceRule, Hooks, Spec, User};
use kube_node_seam::Device;

use super::devices;
use crate::cdi::{DeviceNode, Edits, Hook, Mount};

/// Puts what a container's CDI devices need into its specification, as other runtimes do; hooks are beside it. What the container says itself counts less.
pub(in crate::embedded) fn inject(spec: &mut Spec, edits: Edits) -> Result<Hooks, String> {
    for entry in edits.env {
        let Some((name, _)) = entry.split_once('=').filter(|(name, _)| !name.is_empty()) else {
            return Err(format!("CDI: invalid environment variable {entry:?}"));
        };
        let start = format!("{name}=");
        spec.process.env.retain(|known| !known.starts_with(&start));
        spec.process.env.push(entry);
    }
    for wanted in &edits.device_nodes {
        let node = node(wanted, &spec.process.user)?;
        spec.linux.resources.devices.extend(rule(wanted, &node));
        spec.linux.devices.retain(|known| known.path != node.path);
        spec.linux.devices.push(node);
    }
    for wanted in edits.mounts {
        spec.mounts.retain(|known| known.destination != wanted.container_path);
        spec.mounts.push(mount(wanted));
    }
    // A folder comes before what is mounted in it, and so does not hide it.
    spec.mounts.sort_by_key(|mount| mount.destination.components().count());
    let groups = &mut spec.process.user.additional_gids;
    for group in edits.additional_gids {
        if group != 0 && !groups.contains(&group) {
            groups.push(group);
        }
    }
    hooks(edits.hooks)
}

fn node(wanted: &DeviceNode, user: &User) -> Result<oci::Device, String> {
    let path = wanted.path.display();
    let kind = match wanted.kind.as_str() {
        "" => None,
        "c" | "u" => Some(DeviceKind::Character),
        "b" => Some(DeviceKind::Block),
        other => return Err(format!("CDI device {path}: type {other:?} is not supported")),
    };
    let (kind, major, minor) = match kind {
        Some(kind) if wanted.major != 0 => (kind, wanted.major, wanted.minor),
        _ => {
            let host_path = wanted.host_path.clone().unwrap_or_else(|| wanted.path.clone());
            let found = devices::node(&Device { host_path, ..Device::default() })?;
            if kind.is_some_and(|kind| kind != found.kind) {
                return Err(format!("CDI device {path}: it is of another type on the host"));
            }
            let or = |said, there| if said == 0 { there } else { said };
            (found.kind, or(wanted.major, found.major), or(wanted.minor, found.minor))
        }
    };
    Ok(oci::Device {
        path: wanted.path.clone(),
        kind,
        major,
        minor,
        file_mode: wanted.file_mode.unwrap_or(0o666),
        uid: wanted.uid.unwrap_or(user.uid),
        gid: wanted.gid.unwrap_or(user.gid),
    })
}

/// What a container may do with a node; nothing more than others where it may not use it.
fn rule(wanted: &DeviceNode, node: &oci::Device) -> Option<DeviceRule> {
    let access = match wanted.permissions.as_str() {
        "none" => return None,
        "" => "rwm",
        some => some,
    };
    let (kind, major, minor) = (Some(node.kind), Some(node.major), Some(node.minor));
    Some(DeviceRule { allow: true, kind, major, minor, access: access.to_owned() })
}

fn mount(wanted: Mount) -> oci::Mount {
    let binds = |option: &String| matches!(option.as_str(), "bind" | "rbind");
    let is_bind = matches!(wanted.kind.as_str(), "" | "none") || wanted.options.iter().any(binds);
    oci::Mount {
        destination: wanted.container_path,
        kind: if is_bind { "bind".to_owned() } else { wanted.kind },
        source: wanted.host_path,
        options: wanted.options,
    }
}

fn hooks(wanted: Vec<Hook>) -> Result<Hooks, String> {
    let mut hooks = Hooks::default();
    for Hook { hook_name, path, args, env, timeout } in wanted {
        let list = match hook_name.as_str() {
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
