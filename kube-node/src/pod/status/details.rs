//! What a container's status says of how it was made.

use k8s_openapi::api::core::v1::{self as api, Container, VolumeMount, VolumeMountStatus};

use crate::seam::ContainerUser;

pub(super) fn user(user: &ContainerUser) -> api::ContainerUser {
    let groups: Vec<i64> = user.supplemental_groups.iter().copied().map(i64::from).collect();
    let supplemental_groups = Some(groups).filter(|groups| !groups.is_empty());
    let linux = api::LinuxContainerUser { uid: user.uid.into(), gid: user.gid.into(), supplemental_groups };
    api::ContainerUser { linux: Some(linux) }
}

/// `is_recursive`: whether the runtime can make a mount read-only with all below it.
pub(super) fn mounts(container: &Container, is_recursive: bool) -> Option<Vec<VolumeMountStatus>> {
    let status = |mount: &VolumeMount| {
        let read_only = mount.read_only.filter(|is| *is);
        let recursion = match mount.recursive_read_only.as_deref() {
            Some("Enabled") => "Enabled",
            Some("IfPossible") if is_recursive => "Enabled",
            _ => "Disabled",
        };
        let mut status = VolumeMountStatus::default();
        (status.name, status.mount_path) = (mount.name.clone(), mount.mount_path.clone());
        (status.read_only, status.recursive_read_only) = (read_only, read_only.map(|_| recursion.to_owned()));
        status
    };
    let mounts = container.volume_mounts.as_ref().filter(|mounts| !mounts.is_empty())?;
    Some(mounts.iter().map(status).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn only_read_only_mounts_say_whether_they_are_recursive() {
        for (read_only, wish, is_recursive, expected) in [
            (false, None, true, None),
            (true, None, true, Some("Disabled")),
            (true, Some("IfPossible"), false, Some("Disabled")),
            (true, Some("IfPossible"), true, Some("Enabled")),
            (true, Some("Enabled"), false, Some("Enabled")),
        ] {
            let mount =
                json!({"name": "v", "mountPath": "/v", "readOnly": read_only, "recursiveReadOnly": wish});
            let container = serde_json::from_value(json!({"name": "c", "volumeMounts": [mount]})).unwrap();
            let found = super::mounts(&container, is_recursive).unwrap().remove(0);
            assert_eq!(
                (found.read_only, found.recursive_read_only.as_deref()),
                (expected.map(|_| true), expected)
            );
        }
    }
}
