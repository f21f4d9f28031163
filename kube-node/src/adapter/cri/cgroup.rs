//! Manages pod-level cgroups, which CRI runtimes leave to the kubelet to limit and remove.

use cri_client::v1;

use super::CriRuntime;
use super::error::rpc_error;
use crate::{
    Error, Result,
    pod::resources::possible_cgroups,
    resources::cgroups::CgroupTree,
    seam::{CgroupDriver, Resources, SandboxConfig, SandboxId},
};

/// The sandbox annotation that records the pod's cgroup, since runtimes do not report it.
pub(super) const CGROUP_PARENT_ANNOTATION: &str = "cluster.local/cgroup-parent";

impl CriRuntime {
    /// Creates a pod's cgroup with its limits, before the runtime puts a sandbox in it.
    pub(super) async fn create_pod_cgroup(config: &SandboxConfig, driver: CgroupDriver) -> Result<()> {
        let group = &config.linux.cgroup_parent;
        if !is_pod_cgroup(group, &config.pod.uid) {
            return Ok(());
        }

        let Some(tree) = CgroupTree::open(driver) else { return Ok(()) };
        tree.ensure(group, &config.linux.resources).await
    }

    /// Removes a pod's cgroup after sandbox creation failed, unless the pod has another sandbox.
    pub(super) async fn roll_back_pod_cgroup(
        &self,
        config: &SandboxConfig,
        driver: CgroupDriver,
    ) -> Result<()> {
        let group = &config.linux.cgroup_parent;
        let is_used = self.listed_sandboxes().await?.iter().any(|other| pod_uid(other) == config.pod.uid);
        if is_used || !is_pod_cgroup(group, &config.pod.uid) {
            return Ok(());
        }

        let Some(tree) = CgroupTree::open(driver) else { return Ok(()) };
        tree.remove(group).await
    }

    /// Updates the resource limits of the pod cgroup that a sandbox belongs to.
    pub(super) async fn update_pod_cgroup(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        let listed = self.listed_sandboxes().await?;
        let Some(sandbox) = listed.iter().find(|sandbox| sandbox.id == id.0) else {
            return Err(Error::not_found("sandbox", &id.0));
        };

        let Some(tree) = CgroupTree::open(self.cgroup_driver().await?) else { return Ok(()) };
        for group in pod_cgroups(sandbox) {
            if tree.exists(&group).await {
                tree.ensure(&group, resources).await?;
            }
        }
        Ok(())
    }

    /// Removes the pod cgroup that a sandbox belongs to, unless the pod has another sandbox.
    pub(super) async fn remove_pod_cgroup(&self, id: &SandboxId) -> Result<()> {
        let groups = pod_cgroups_if_last(&self.listed_sandboxes().await?, &id.0);
        let Some(tree) = CgroupTree::open(self.cgroup_driver().await?) else { return Ok(()) };
        for group in groups {
            tree.remove(&group).await?;
        }
        Ok(())
    }

    async fn listed_sandboxes(&self) -> Result<Vec<v1::PodSandbox>> {
        let request = v1::ListPodSandboxRequest::default();
        let response = self.client().list_pod_sandbox(request).await.map_err(rpc_error)?;
        Ok(response.items)
    }
}

fn pod_uid(sandbox: &v1::PodSandbox) -> &str {
    sandbox.metadata.as_ref().map_or("", |metadata| &metadata.uid)
}

/// Whether a cgroup is dedicated to the pod with this UID, and not a shared cgroup chosen by the caller.
fn is_pod_cgroup(group: &str, uid: &str) -> bool {
    group.rsplit('/').next().and_then(|name| name.strip_prefix("pod")) == Some(uid)
}

/// Returns the path of a sandbox's pod cgroup, or the candidate paths if an earlier version created it. The
/// sandbox's creator chooses the UID, so a UID that is not a single path component yields no paths.
fn pod_cgroups(sandbox: &v1::PodSandbox) -> Vec<String> {
    let uid = pod_uid(sandbox);
    match sandbox.annotations.get(CGROUP_PARENT_ANNOTATION) {
        Some(group) if is_pod_cgroup(group, uid) => vec![group.clone()],
        None if !uid.is_empty() && !uid.contains('/') => possible_cgroups(uid).into(),
        _ => Vec::new(),
    }
}

/// Returns the pod cgroups of the sandbox `id` if it is its pod's last sandbox, and otherwise none.
fn pod_cgroups_if_last(sandboxes: &[v1::PodSandbox], id: &str) -> Vec<String> {
    let Some(sandbox) = sandboxes.iter().find(|sandbox| sandbox.id == id) else { return Vec::new() };
    let has_other = sandboxes.iter().any(|other| other.id != id && pod_uid(other) == pod_uid(sandbox));
    if has_other { Vec::new() } else { pod_cgroups(sandbox) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_cgroup_is_removed_only_with_last_sandbox() {
        let listed = [
            ("a", "one"),
            ("b", "two"),
            ("c", "two"),
            ("d", "x/../../system.slice"),
            ("e", ""),
            ("f", "f"),
            ("g", "g"),
        ];
        let mut listed = listed.map(|(id, uid)| v1::PodSandbox {
            id: id.into(),
            metadata: Some(v1::PodSandboxMetadata { uid: uid.into(), ..Default::default() }),
            ..Default::default()
        });
        listed[5].annotations.insert(CGROUP_PARENT_ANNOTATION.into(), "/a/kubepods/podf".into());
        listed[6].annotations.insert(CGROUP_PARENT_ANNOTATION.into(), "/a/kubepods/podf".into());
        assert_eq!(pod_cgroups_if_last(&listed, "a"), possible_cgroups("one"));
        assert_eq!(pod_cgroups_if_last(&listed, "f"), ["/a/kubepods/podf"]);
        for id in ["b", "d", "e", "g", "gone"] {
            assert_eq!(pod_cgroups_if_last(&listed, id), [""; 0], "{id}");
        }
    }
}
