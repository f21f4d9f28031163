//! Parses a CRI `ContainerConfig`.

use std::path::PathBuf;

use cri_client::v1;

use super::{image, linux, parse_enum, require};
use crate::seam::{
    ContainerConfig, ContainerLinux, Device, IdRange, ImageMount, Mount, MountPropagation, SandboxConfig,
};
use crate::{Error, Result};

/// The annotation that stores a container's stop signal. CRI passes the signal at creation, while the
/// `Runtime` trait takes it when the container is stopped.
pub(in super::super) const STOP_SIGNAL_ANNOTATION: &str = "cluster.local/stop-signal";

/// Parses the configuration of a container in the sandbox `pod`.
pub(in super::super) fn container(
    mut from: v1::ContainerConfig,
    pod: &SandboxConfig,
) -> Result<ContainerConfig> {
    let v1::ContainerMetadata { name, attempt } = from.metadata.unwrap_or_default();
    require(!name.is_empty(), "the container's metadata needs a name")?;
    let image = image(from.image)?;

    // The annotation is reserved for the `stop_signal` field, so a client's own value is dropped.
    from.annotations.remove(STOP_SIGNAL_ANNOTATION);
    if let Some(signal) = stop_signal(from.stop_signal)? {
        from.annotations.insert(STOP_SIGNAL_ANNOTATION.to_owned(), signal);
    }

    let mounts = from.mounts.into_iter().map(|cri_mount| mount(cri_mount, pod.linux.user_namespace));
    // The log path is relative to the sandbox's log directory, and means nothing without one.
    let log_path = if pod.log_dir.is_empty() { PathBuf::new() } else { from.log_path.into() };
    let v1::LinuxContainerConfig { resources, security_context } = from.linux.unwrap_or_default();

    Ok(ContainerConfig {
        name,
        attempt,
        image: image.reference,
        user_image: image.user_specified,
        command: from.command,
        args: from.args,
        working_dir: from.working_dir,
        envs: from.envs.into_iter().map(|env| (env.key, env.value)).collect(),
        mounts: mounts.collect::<Result<_>>()?,
        devices: from.devices.into_iter().map(device).collect(),
        cdi_devices: from.cdi_devices.into_iter().map(|device| device.name).collect(),
        log_path,
        stdin: from.stdin,
        stdin_once: from.stdin_once,
        tty: from.tty,
        labels: from.labels.into_iter().collect(),
        annotations: from.annotations.into_iter().collect(),
        linux: ContainerLinux {
            resources: linux::resources(resources.unwrap_or_default())?,
            security: linux::security(security_context.unwrap_or_default(), &pod.linux)?,
        },
    })
}

/// Returns a signal's usual name. CRI spells `SIGRTMIN+1` as `SIGRTMINPLUS1`.
fn stop_signal(number: i32) -> Result<Option<String>> {
    match parse_enum("stop signal", number)? {
        v1::Signal::RuntimeDefault => Ok(None),
        signal => Ok(Some(signal.as_str_name().replace("PLUS", "+").replace("MINUS", "-"))),
    }
}

/// Parses a mount of a pod whose user namespace, if any, has the range `pod_ids`.
fn mount(from: v1::Mount, pod_ids: Option<IdRange>) -> Result<Mount> {
    let propagation = match parse_enum("mount propagation", from.propagation)? {
        v1::MountPropagation::PropagationPrivate => MountPropagation::Private,
        v1::MountPropagation::PropagationHostToContainer => MountPropagation::HostToContainer,
        v1::MountPropagation::PropagationBidirectional => MountPropagation::Bidirectional,
    };
    let mount_ids = linux::id_range(&from.uid_mappings, &from.gid_mappings)?;

    let has_host_path = !from.host_path.is_empty();
    if has_host_path == from.image.is_some() {
        return Err(invalid_mount(&from, "it needs either a host path or an image"));
    }
    if has_host_path && !from.host_path.starts_with('/') {
        return Err(invalid_mount(&from, "the host path must be absolute"));
    }
    if mount_ids.is_some() && mount_ids != pod_ids {
        return Err(invalid_mount(&from, "its ID mappings are not those of the pod's user namespace"));
    }
    let is_private_read_only = from.readonly && propagation == MountPropagation::Private;
    if from.recursive_read_only && !is_private_read_only {
        return Err(invalid_mount(&from, "recursive read-only needs readonly and private propagation"));
    }

    Ok(Mount {
        host_path: from.host_path.into(),
        container_path: from.container_path.into(),
        read_only: from.readonly,
        recursive_read_only: from.recursive_read_only,
        propagation,
        selinux_relabel: from.selinux_relabel,
        host_ids: pod_ids.is_some() && mount_ids.is_none(),
        image: from.image.map(|spec| image_mount(spec, from.image_sub_path)).transpose()?,
    })
}

fn invalid_mount(mount: &v1::Mount, reason: &str) -> Error {
    Error::Invalid(format!("mount {}: {reason}", mount.container_path))
}

fn image_mount(spec: v1::ImageSpec, sub_path: String) -> Result<ImageMount> {
    let names = image(Some(spec))?;
    let mut mount = ImageMount::default();
    mount.image = names.reference;
    mount.user_image = names.user_specified;
    mount.sub_path = sub_path.into();
    Ok(mount)
}

fn device(from: v1::Device) -> Device {
    let v1::Device { container_path, host_path, permissions } = from;
    Device { host_path: host_path.into(), container_path: container_path.into(), permissions }
}
