//! The cgroup of a pod, which runtimes leave to the kubelet to limit and to remove.

use cri_client::v1;

use super::CriRuntime;
use super::error::call;
use crate::cgroups::Tree;
use crate::pod::resources::possible_cgroups;
use crate::seam::{CgroupDriver, Resources, SandboxConfig, SandboxId};
use crate::{Error, Result};

/// The annotation of a sandbox that names its pod's cgroup, which no runtime tells.
pub(super) const PARENT: &str = "cluster.local/cgroup-parent";

impl CriRuntime {
    /// Makes the cgroup of a pod, with its limits, before the runtime puts a sandbox there.
    pub(super) async fn make_cgroup(config: &SandboxConfig, driver: CgroupDriver) -> Result<()> {
        match Tree::open(driver).filter(|_| is_of(&config.linux.cgroup_parent, &config.pod.uid)) {
            Some(tree) => tree.ensure(&config.linux.cgroup_parent, &config.linux.resources).await,
            None => Ok(()),
        }
    }

    /// Removes the cgroup of a pod that has got no sandbox, unless it has another.
    pub(super) async fn unmake_cgroup(&self, config: &SandboxConfig, driver: CgroupDriver) -> Result<()> {
        let is_used = self.listed_sandboxes().await?.iter().any(|other| uid_of(other) == config.pod.uid);
        match Tree::open(driver).filter(|_| !is_used && is_of(&config.linux.cgroup_parent, &config.pod.uid)) {
            Some(tree) => tree.remove(&config.linux.cgroup_parent).await,
            None => Ok(()),
        }
    }

    /// Gives the cgroup of a sandbox's pod other resources.
    pub(super) async fn limit_cgroup(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        let listed = self.listed_sandboxes().await?;
        let sandbox = listed
            .iter()
            .find(|sandbox| sandbox.id == id.0)
            .ok_or_else(|| Error::not_found("sandbox", &id.0))?;
        let Some(tree) = Tree::open(self.cgroup_driver().await?) else { return Ok(()) };
        for group in groups_of(sandbox) {
            if tree.has(&group).await {
                tree.ensure(&group, resources).await?;
            }
        }
        Ok(())
    }

    /// Removes the cgroup of a sandbox's pod, if that has no other sandbox.
    pub(super) async fn remove_cgroup(&self, id: &SandboxId) -> Result<()> {
        let groups = groups_of_last(&self.listed_sandboxes().await?, &id.0);
        let Some(tree) = Tree::open(self.cgroup_driver().await?) else { return Ok(()) };
        for group in groups {
            tree.remove(&group).await?;
        }
        Ok(())
    }

    async fn listed_sandboxes(&self) -> Result<Vec<v1::PodSandbox>> {
        Ok(self.client().list_pod_sandbox(v1::ListPodSandboxRequest::default()).await.map_err(call)?.items)
    }
}

fn uid_of(sandbox: &v1::PodSandbox) -> &str {
    sandbox.metadata.as_ref().map_or("", |metadata| &metadata.uid)
}

/// Whether a cgroup is this pod's alone, and not one that a caller has chosen for many.
fn is_of(group: &str, uid: &str) -> bool {
    group.rsplit('/').next().and_then(|name| name.strip_prefix("pod")) == Some(uid)
}

/// Where the cgroup of a sandbox's pod is, or may be if an earlier version made it. Whoever made a sandbox has chosen its uid, so one that is more than a
/// part of a path is none.
fn groups_of(sandbox: &v1::PodSandbox) -> Vec<String> {
    match (sandbox.annotations.get(PARENT), uid_of(sandbox)) {
        (Some(group), uid) => is_of(group, uid).then(|| group.clone()).into_iter().collect(),
        (None, uid) if uid.is_empty() || uid.contains('/') => Vec::new(),
        (None, uid) => possible_cgroups(uid).into(),
    }
}

fn groups_of_last(sandboxes: &[v1::PodSandbox], id: &str) -> Vec<String> {
    let is_last =
        |one: &&v1::PodSandbox| sandboxes.iter().all(|other| other.id == id || uid_of(other) != uid_of(one));
    sandboxes.iter().find(|sandbox| sandbox.id == id).filter(is_last).map(groups_of).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cgroup_goes_with_the_last_sandbox_of_its_pod() {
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
        listed[5].annotations.insert(PARENT.into(), "/a/kubepods/podf".into());
        listed[6].annotations.insert(PARENT.into(), "/a/kubepods/podf".into());
        assert_eq!(groups_of_last(&listed, "a"), possible_cgroups("one"));
        assert_eq!(groups_of_last(&listed, "f"), ["/a/kubepods/podf"]);
        for id in ["b", "d", "e", "g", "gone"] {
            assert_eq!(groups_of_last(&listed, id), [""; 0], "{id}");
        }
    }
}
