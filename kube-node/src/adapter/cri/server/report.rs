//! Converts the `Runtime` trait's types to CRI response messages.

use std::collections::HashMap;

use cri_client::v1;
use jiff::Timestamp;
use serde::Serialize;

use super::parse::STOP_SIGNAL_ANNOTATION;
use crate::adapter::cri::{container, linux};
use crate::seam::{
    ContainerStatus, ContainerUser, ImageStatus, Mount, NamespaceMode, Namespaces, Resources, SandboxConfig,
    SandboxState, SandboxStatus,
};

pub(super) fn unix_nanos(at: Timestamp) -> i64 {
    i64::try_from(at.as_nanosecond()).unwrap_or(i64::MAX)
}

pub(super) fn uint64_value(value: u64) -> Option<v1::UInt64Value> {
    Some(v1::UInt64Value { value })
}

/// Builds the verbose `info` map that `crictl inspect` shows next to the status. Its values are JSON.
pub(super) fn info(config: Option<&impl Serialize>) -> HashMap<String, String> {
    let mut info = HashMap::new();
    // The map is only a debugging aid, so a configuration that cannot be serialized is left out.
    if let Some(config) = config
        && let Ok(json) = serde_json::to_string(&VerboseInfo { config })
    {
        info.insert("info".to_owned(), json);
    }
    info
}

#[derive(Serialize)]
struct VerboseInfo<T> {
    config: T,
}

pub(super) fn sandbox_state(state: SandboxState) -> v1::PodSandboxState {
    match state {
        SandboxState::Ready => v1::PodSandboxState::SandboxReady,
        SandboxState::NotReady => v1::PodSandboxState::SandboxNotready,
    }
}

pub(super) fn sandbox(from: SandboxStatus, runtime_handler: String) -> v1::PodSandbox {
    let pod = from.pod;
    let attempt = from.attempt;
    v1::PodSandbox {
        id: from.id.0,
        metadata: Some(v1::PodSandboxMetadata {
            name: pod.name,
            uid: pod.uid,
            namespace: pod.namespace,
            attempt,
        }),
        state: sandbox_state(from.state).into(),
        created_at: unix_nanos(from.created_at),
        labels: from.labels.into_iter().collect(),
        annotations: from.annotations.into_iter().collect(),
        runtime_handler,
    }
}

pub(super) fn sandbox_status(from: SandboxStatus, config: Option<&SandboxConfig>) -> v1::PodSandboxStatus {
    let options = Some(namespaces(&from, config));
    let mut ips = from.ips.iter().map(ToString::to_string);
    let network = v1::PodSandboxNetworkStatus {
        ip: ips.next().unwrap_or_default(),
        additional_ips: ips.map(|ip| v1::PodIp { ip }).collect(),
    };
    let v1::PodSandbox { id, metadata, state, created_at, labels, annotations, runtime_handler } =
        sandbox(from, config.map(|config| config.runtime_handler.clone()).unwrap_or_default());
    let network = Some(network);
    let linux = Some(v1::LinuxPodSandboxStatus { namespaces: Some(v1::Namespace { options }) });
    v1::PodSandboxStatus {
        id,
        metadata,
        state,
        created_at,
        network,
        linux,
        labels,
        annotations,
        runtime_handler,
    }
}

/// Returns a sandbox's namespace options. The kubelet recreates a sandbox whose network mode differs from its
/// pod's, so if the configuration is unknown, a sandbox without IPs is reported as host network.
fn namespaces(status: &SandboxStatus, config: Option<&SandboxConfig>) -> v1::NamespaceOption {
    let Some(config) = config else {
        let network = if status.ips.is_empty() { NamespaceMode::Node } else { NamespaceMode::Pod };
        return linux::namespaces(&Namespaces { network, ..Namespaces::default() });
    };
    let userns_options = config.linux.user_namespace.map(linux::user_namespace);
    v1::NamespaceOption { userns_options, ..linux::namespaces(&config.linux.namespaces) }
}

/// Converts a container to CRI, resolving a digest to its image ID through `images`. The kubelet's image
/// garbage collection uses `image_id` to tell which images are in use.
pub(super) fn container(from: ContainerStatus, images: &[ImageStatus]) -> v1::Container {
    // The reference is either a digest or already the ID.
    let image_id = match images.iter().find(|image| image.repo_digests.contains(&from.image_ref)) {
        Some(image) => image.id.clone(),
        None => from.image_ref.clone(),
    };
    let image = if from.image.is_empty() { from.image_ref.clone() } else { from.image };

    v1::Container {
        id: from.id.0,
        pod_sandbox_id: from.sandbox.0,
        metadata: Some(v1::ContainerMetadata { name: from.name, attempt: from.attempt }),
        image: Some(v1::ImageSpec { user_specified_image: image.clone(), image, ..Default::default() }),
        image_id,
        image_ref: from.image_ref,
        state: container::cri_state(from.state).into(),
        created_at: unix_nanos(from.created_at),
        labels: from.labels.into_iter().collect(),
        annotations: from.annotations.into_iter().filter(|(key, _)| key != STOP_SIGNAL_ANNOTATION).collect(),
    }
}

pub(super) fn container_status(
    from: ContainerStatus,
    images: &[ImageStatus],
    mounts: &[Mount],
    resources: Option<&Resources>,
) -> v1::ContainerStatus {
    let details = v1::ContainerStatus {
        started_at: from.started_at.map_or(0, unix_nanos),
        finished_at: from.finished_at.map_or(0, unix_nanos),
        exit_code: from.exit_code,
        reason: from.reason.as_str().to_owned(),
        message: from.message.clone(),
        mounts: mounts.iter().map(container::mount).collect(),
        log_path: from.log_path.to_string_lossy().into_owned(),
        resources: resources
            .map(|all| v1::ContainerResources { linux: Some(linux::resources(all)), windows: None }),
        stop_signal: stop_signal(&from).unwrap_or_default().into(),
        ..Default::default()
    };

    // The remaining fields are the same as in `ListContainers`.
    let listed = container(from, images);
    v1::ContainerStatus {
        id: listed.id,
        metadata: listed.metadata,
        image: listed.image,
        image_ref: listed.image_ref,
        image_id: listed.image_id,
        state: listed.state,
        created_at: listed.created_at,
        labels: listed.labels,
        annotations: listed.annotations,
        ..details
    }
}

/// Returns the stop signal that a container was created with. CRI spells `SIGRTMIN+1` as `SIGRTMINPLUS1`.
fn stop_signal(container: &ContainerStatus) -> Option<v1::Signal> {
    let name = container.annotations.get(STOP_SIGNAL_ANNOTATION)?;
    v1::Signal::from_str_name(&name.replace('+', "PLUS").replace('-', "MINUS"))
}

pub(super) fn user(from: ContainerUser) -> v1::ContainerUser {
    let supplemental_groups = from.supplemental_groups.into_iter().map(i64::from).collect();
    let linux = v1::LinuxContainerUser { uid: from.uid.into(), gid: from.gid.into(), supplemental_groups };
    v1::ContainerUser { linux: Some(linux) }
}
