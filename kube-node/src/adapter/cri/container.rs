//! Converts container types to and from their CRI messages.

use cri_client::v1;

use super::{inspect::timestamp_from_nanos, linux};
use crate::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, ContainerStatus, Device,
    IdRange, Mount, MountPropagation, SandboxId,
};

/// Converts a container's configuration to CRI.
pub(super) fn config(from: &ContainerConfig) -> v1::ContainerConfig {
    let image = v1::ImageSpec {
        image: from.image.clone(),
        user_specified_image: from.user_image.clone(),
        ..Default::default()
    };
    let linux = v1::LinuxContainerConfig {
        resources: Some(linux::resources(&from.linux.resources)),
        security_context: Some(linux::container_security(&from.linux.security)),
    };

    v1::ContainerConfig {
        metadata: Some(v1::ContainerMetadata { name: from.name.clone(), attempt: from.attempt }),
        image: Some(image),
        command: from.command.clone(),
        args: from.args.clone(),
        working_dir: from.working_dir.clone(),
        envs: from.envs.iter().cloned().map(|(key, value)| v1::KeyValue { key, value }).collect(),
        mounts: from.mounts.iter().map(mount).collect(),
        devices: from.devices.iter().map(device).collect(),
        cdi_devices: from.cdi_devices.iter().map(|name| v1::CdiDevice { name: name.clone() }).collect(),
        labels: from.labels.clone().into_iter().collect(),
        annotations: from.annotations.clone().into_iter().collect(),
        log_path: from.log_path.to_string_lossy().into_owned(),
        stdin: from.stdin,
        stdin_once: from.stdin_once,
        tty: from.tty,
        linux: Some(linux),
        ..Default::default()
    }
}

/// Puts a container and its idmapped mounts into the pod's user namespace.
pub(super) fn apply_user_namespace(
    cri_config: &mut v1::ContainerConfig,
    from: &ContainerConfig,
    users: IdRange,
) {
    let users = linux::user_namespace(users);
    for (cri_mount, mount) in cri_config.mounts.iter_mut().zip(&from.mounts) {
        if !mount.host_ids {
            cri_mount.uid_mappings = users.uids.clone();
            cri_mount.gid_mappings = users.gids.clone();
        }
    }

    if let Some(linux) = &mut cri_config.linux
        && let Some(security) = &mut linux.security_context
        && let Some(namespaces) = &mut security.namespace_options
    {
        namespaces.userns_options = Some(users);
    }
}

/// Converts a mount to CRI, without its ID mappings.
pub(super) fn mount(from: &Mount) -> v1::Mount {
    let propagation = match from.propagation {
        MountPropagation::Private => v1::MountPropagation::PropagationPrivate,
        MountPropagation::HostToContainer => v1::MountPropagation::PropagationHostToContainer,
        MountPropagation::Bidirectional => v1::MountPropagation::PropagationBidirectional,
    };
    v1::Mount {
        container_path: from.container_path.to_string_lossy().into_owned(),
        host_path: from.host_path.to_string_lossy().into_owned(),
        readonly: from.read_only,
        selinux_relabel: from.selinux_relabel,
        propagation: propagation.into(),
        recursive_read_only: from.recursive_read_only,
        image: from.image.as_ref().map(|mount| v1::ImageSpec {
            image: mount.image.clone(),
            user_specified_image: mount.user_image.clone(),
            ..Default::default()
        }),
        image_sub_path: from.image.as_ref().map_or_default(|mount| mount.sub_path.to_string_lossy().into()),
        ..Default::default()
    }
}

fn device(from: &Device) -> v1::Device {
    v1::Device {
        container_path: from.container_path.to_string_lossy().into_owned(),
        host_path: from.host_path.to_string_lossy().into_owned(),
        permissions: from.permissions.clone(),
    }
}

/// Converts a container filter to CRI, which supports all of its fields.
pub(super) fn filter(from: &ContainerFilter) -> v1::ContainerFilter {
    v1::ContainerFilter {
        id: from.id.clone().unwrap_or_default().0,
        state: from.state.map(|state| v1::ContainerStateValue { state: cri_state(state).into() }),
        pod_sandbox_id: from.sandbox.clone().unwrap_or_default().0,
        label_selector: from.labels.clone().into_iter().collect(),
    }
}

/// Converts a container state to CRI.
pub(super) fn cri_state(from: ContainerState) -> v1::ContainerState {
    match from {
        ContainerState::Created => v1::ContainerState::ContainerCreated,
        ContainerState::Running => v1::ContainerState::ContainerRunning,
        ContainerState::Exited => v1::ContainerState::ContainerExited,
        ContainerState::Unknown => v1::ContainerState::ContainerUnknown,
    }
}

/// Converts a container state from CRI.
pub(super) fn state(from: v1::ContainerState) -> ContainerState {
    match from {
        v1::ContainerState::ContainerCreated => ContainerState::Created,
        v1::ContainerState::ContainerRunning => ContainerState::Running,
        v1::ContainerState::ContainerExited => ContainerState::Exited,
        v1::ContainerState::ContainerUnknown => ContainerState::Unknown,
    }
}

/// Converts the CRI status of a container in `sandbox`.
pub(super) fn status(sandbox: SandboxId, from: v1::ContainerStatus) -> ContainerStatus {
    let state = state(from.state());
    let finished_at = timestamp_from_nanos(from.finished_at);
    // Cap the start time at the finish time: containerd records the start time only after the start call
    // returns, when a short-lived process has already exited.
    let started_at = match (timestamp_from_nanos(from.started_at), finished_at) {
        (Some(start), Some(end)) => Some(start.min(end)),
        (start, _) => start,
    };

    let reason = reason(state, &from.reason, from.exit_code);
    let metadata = from.metadata.unwrap_or_default();
    let spec = from.image.unwrap_or_default();
    let image = if spec.user_specified_image.is_empty() { spec.image } else { spec.user_specified_image };

    ContainerStatus {
        id: ContainerId(from.id),
        sandbox,
        name: metadata.name,
        attempt: metadata.attempt,
        state,
        created_at: timestamp_from_nanos(from.created_at).unwrap_or_default(),
        started_at,
        finished_at,
        exit_code: from.exit_code,
        reason,
        message: from.message,
        image,
        image_ref: from.image_ref,
        labels: from.labels.into_iter().collect(),
        annotations: from.annotations.into_iter().collect(),
        log_path: from.log_path.into(),
    }
}

/// Returns why a container is not running: the runtime's reason if it is a known one, otherwise a reason
/// derived from the exit code.
fn reason(state: ContainerState, runtime_reason: &str, exit_code: i32) -> ContainerReason {
    match (state, runtime_reason) {
        (ContainerState::Created | ContainerState::Running, _) => ContainerReason::None,
        (_, "OOMKilled") => ContainerReason::OomKilled,
        (_, "StartError" | "ContainerCannotRun") => ContainerReason::StartError,
        (ContainerState::Exited, _) if exit_code == 0 => ContainerReason::Completed,
        _ => ContainerReason::Error,
    }
}
