//! Parses a CRI `ContainerConfig`.

use std::path::PathBuf;

use cri_client::v1;

use super::{image, linux, parse_enum, require};
use crate::Result;
use crate::seam::{
    ContainerConfig, ContainerLinux, Device, IdRange, ImageMount, Mount, MountPropagation, SandboxConfig,
};

/// The annotation that stores a container's stop signal. CRI passes the signal at creation, while the
/// `Runtime` trait takes it when the container is stopped.
pub(in super::super) const STOP_SIGNAL_ANNOTATION: &str = "cluster.local/stop-signal";

pub(in super::super) fn container(
    mut from: v1::ContainerConfig,
    pod: &SandboxConfig,
) -> Result<ContainerConfig> {
    let v1::ContainerMetadata { name, attempt } = from.metadata.unwrap_or_default();
    require(!name.is_empty(), "the container's metadata needs a name")?;
    let (image, user_image) = image(from.image)?;
    from.annotations.remove(STOP_SIGNAL_ANNOTATION);
    from.annotations
        .extend(stop_signal(from.stop_signal)?.map(|signal| (STOP_SIGNAL_ANNOTATION.to_owned(), signal)));
    let v1::LinuxContainerConfig { resources, security_context } = from.linux.unwrap_or_default();
    Ok(ContainerConfig {
        name,
        attempt,
        image,
        user_image,
        command: from.command,
        args: from.args,
        working_dir: from.working_dir,
        envs: from.envs.into_iter().map(|env| (env.key, env.value)).collect(),
        mounts: from
            .mounts
            .into_iter()
            .map(|cri_mount| mount(cri_mount, pod.linux.user_namespace))
            .collect::<Result<_>>()?,
        devices: from.devices.into_iter().map(device).collect(),
        cdi_devices: from.cdi_devices.into_iter().map(|device| device.name).collect(),
        log_path: if pod.log_dir.as_os_str().is_empty() { PathBuf::new() } else { from.log_path.into() },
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

fn stop_signal(number: i32) -> Result<Option<String>> {
    Ok(match parse_enum("stop signal", number)? {
        v1::Signal::RuntimeDefault => None,
        signal => Some(signal.as_str_name().replace("PLUS", "+").replace("MINUS", "-")),
    })
}

fn mount(from: v1::Mount, users: Option<IdRange>) -> Result<Mount> {
    let propagation = match parse_enum("mount propagation", from.propagation)? {
        v1::MountPropagation::PropagationPrivate => MountPropagation::Private,
        v1::MountPropagation::PropagationHostToContainer => MountPropagation::HostToContainer,
        v1::MountPropagation::PropagationBidirectional => MountPropagation::Bidirectional,
    };
    let ids = linux::id_range(&from.uid_mappings, &from.gid_mappings)?;
    let is_image = from.image.is_some();
    let rule =
        |condition, message: &str| require(condition, &format!("mount {}: {message}", from.container_path));
    rule(is_image == from.host_path.is_empty(), "it needs either a host path or an image")?;
    rule(is_image || from.host_path.starts_with('/'), "the host path must be absolute")?;
    rule(ids.is_none() || ids == users, "its ID mappings are not those of the pod's user namespace")?;
    let is_private_read_only = from.readonly && propagation == MountPropagation::Private;
    rule(
        is_private_read_only || !from.recursive_read_only,
        "recursive read-only needs readonly and private propagation",
    )?;
    Ok(Mount {
        host_path: from.host_path.into(),
        container_path: from.container_path.into(),
        read_only: from.readonly,
        recursive_read_only: from.recursive_read_only,
        propagation,
        selinux_relabel: from.selinux_relabel,
        host_ids: users.is_some() && ids.is_none(),
        image: from.image.map(|spec| image_mount(spec, from.image_sub_path)).transpose()?,
    })
}

fn image_mount(spec: v1::ImageSpec, sub_path: String) -> Result<ImageMount> {
    let mut mount = ImageMount::default();
    (mount.image, mount.user_image) = image(Some(spec))?;
    mount.sub_path = sub_path.into();
    Ok(mount)
}

fn device(from: v1::Device) -> Device {
    let v1::Device { container_path, host_path, permissions } = from;
    Device { host_path: host_path.into(), container_path: container_path.into(), permissions }
}
