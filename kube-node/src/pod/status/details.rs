//! Builds the `user` and `volumeMounts` fields of a container's status.

use k8s_openapi::api::core::v1::{self as api, Container, VolumeMount, VolumeMountStatus};

use crate::seam::ContainerUser;

pub(super) fn user(user: &ContainerUser) -> api::ContainerUser {
    let groups: Vec<i64> = user.supplemental_groups.iter().copied().map(i64::from).collect();
    let supplemental_groups = Some(groups).filter(|groups| !groups.is_empty());
    let linux = api::LinuxContainerUser { uid: user.uid.into(), gid: user.gid.into(), supplemental_groups };
    api::ContainerUser { linux: Some(linux) }
}

/// Builds the volume mount statuses. `supports_recursive` is whether the runtime supports recursive read-only
/// mounts.
pub(super) fn mounts(container: &Container, supports_recursive: bool) -> Option<Vec<VolumeMountStatus>> {
    let mounts = container.volume_mounts.as_ref().filter(|mounts| !mounts.is_empty())?;
    Some(mounts.iter().map(|mount| mount_status(mount, supports_recursive)).collect())
}

fn mount_status(mount: &VolumeMount, supports_recursive: bool) -> VolumeMountStatus {
    let mut status = VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        ..VolumeMountStatus::default()
    };

    if mount.read_only == Some(true) {
        let recursive = match mount.recursive_read_only.as_deref() {
            Some("Enabled") => "Enabled",
            Some("IfPossible") if supports_recursive => "Enabled",
            _ => "Disabled",
        };
        status.read_only = Some(true);
        status.recursive_read_only = Some(recursive.to_owned());
    }
    status
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn recursive_read_only_is_reported_only_for_read_only_mounts() {
        for (read_only, mode, supports_recursive, expected) in [
            (false, None, true, None),
            (true, None, true, Some("Disabled")),
            (true, Some("IfPossible"), false, Some("Disabled")),
            (true, Some("IfPossible"), true, Some("Enabled")),
            (true, Some("Enabled"), false, Some("Enabled")),
        ] {
            let mount =
                json!({"name": "v", "mountPath": "/v", "readOnly": read_only, "recursiveReadOnly": mode});
            let container = serde_json::from_value(json!({"name": "c", "volumeMounts": [mount]})).unwrap();
            let found = super::mounts(&container, supports_recursive).unwrap().remove(0);
            assert_eq!(
                (found.read_only, found.recursive_read_only.as_deref()),
                (expected.map(|_| true), expected)
            );
        }
    }
}
