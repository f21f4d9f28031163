//! Compares the path in a file system error with a container's mounts and security context.

use k8s_openapi::api::core::v1::{Pod, Volume, VolumeMount};
use kube_ctrl_informer::Field;

use super::object::SpecAndStatus;
use super::{Container, Finding, Observed, log};

/// Explains the last file system error in the container's log or exit message.
pub(super) fn check(container: &Container<'_>, observed: &Observed) -> Option<Finding> {
    let mut lines = log::recent(container, observed);
    if !container.is_running()
        && let Some(exit) = container.last_exit()
        && let Some(message) = &exit.message
    {
        lines.push(message.clone());
    }

    lines.iter().rev().find_map(|line| explain_line(container, line))
}

fn explain_line(container: &Container<'_>, line: &str) -> Option<Finding> {
    let pod = container.pod;
    let error = line.to_lowercase();
    let mut words =
        line.split(|character: char| character.is_whitespace() || "'\"`:,()\\".contains(character));

    if let Some(mount) = words.find_map(|path| mount_of(container, path))
        && let Some(volume) = pod.spec().volumes.items().iter().find(|volume| volume.name == mount.name)
    {
        return explain_in_volume(pod, mount, volume, &error);
    }
    explain_in_image(container, &error)
}

/// Returns the innermost mount that contains `path`, if that is an absolute path.
fn mount_of<'a>(container: &'a Container<'_>, path: &str) -> Option<&'a VolumeMount> {
    if !path.starts_with('/') {
        return None;
    }

    let mounts = container.spec.volume_mounts.items();
    mounts.iter().filter(|mount| is_below(path, &mount.mount_path)).max_by_key(|mount| mount.mount_path.len())
}

fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Explains an error, in lower case, about a path in a volume.
fn explain_in_volume(pod: &Pod, mount: &VolumeMount, volume: &Volume, error: &str) -> Option<Finding> {
    let title = format!("volume {:?} at {}", mount.name, mount.mount_path);
    let has_fs_group = pod.spec().security_context.as_ref().is_some_and(|context| context.fs_group.is_some());

    let finding = if error.contains("no such file") || error.contains("not found") {
        let remedy = "Check the volume's file names. \
            To add one file to a directory of the image, mount it with subPath.";
        Finding::info(format!("the path is in {title}, which hides the image's files there")).remedy(remedy)
    } else if error.contains("is a directory") {
        Finding::info(format!("{title} is mounted as a directory"))
            .remedy("To mount one file, name its key in subPath.")
    } else if error.contains("read-only") && (is_generated(volume) || mount.read_only == Some(true)) {
        Finding::info(format!("{title} is read-only")).remedy("Write to another volume, such as an emptyDir.")
    } else if is_denied(error) && is_generated(volume) {
        Finding::info(format!(
            "the files of {title} have its defaultMode, which by default is not executable"
        ))
        .remedy("Set defaultMode, such as 0555, or fsGroup for a user other than root.")
    } else if is_denied(error) && !has_fs_group {
        Finding::info(format!("{title} may belong to another user, since the pod has no fsGroup"))
            .remedy("Set securityContext.fsGroup. A hostPath or NFS volume needs its owner changed instead.")
    } else {
        return None;
    };
    Some(finding)
}

/// Explains an error, in lower case, that names no path in a volume.
fn explain_in_image(container: &Container<'_>, error: &str) -> Option<Finding> {
    let title = container.title();
    let context = container.spec.security_context.as_ref();

    let has_read_only_root = context.is_some_and(|context| context.read_only_root_filesystem == Some(true));
    if has_read_only_root && error.contains("read-only file system") {
        let finding = Finding::info(format!("{title} has readOnlyRootFilesystem"));
        return Some(finding.remedy("Mount an emptyDir where the program writes."));
    }

    let container_user = context.and_then(|context| context.run_as_user);
    let pod_user = container.pod.spec().security_context.as_ref().and_then(|context| context.run_as_user);
    let user = container_user.or(pod_user)?;
    if user == 0 || !is_denied(error) {
        return None;
    }

    let remedy = "Use paths and ports that this user may use, or mount an emptyDir where the program writes.";
    Some(Finding::info(format!("{title} has runAsUser {user}, and the image may expect root")).remedy(remedy))
}

/// Whether the kubelet writes the volume's files. Such a volume is always mounted read-only.
fn is_generated(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
}

fn is_denied(error: &str) -> bool {
    error.contains("permission denied") || error.contains("not permitted")
}
