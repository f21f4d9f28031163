//! The cgroup of a pod, which runtimes make and leave to the agent to remove.

use cri_client::v1;

use super::CriRuntime;
use super::config::CgroupDriver;
use super::error::call;
use crate::pod::resources::possible_cgroups;
use crate::seam::SandboxId;
use crate::shim::cgroup::Hierarchies;
use crate::{Error, Result};

impl CriRuntime {
    /// The uid of a sandbox's pod, if that has no other sandbox.
    pub(super) async fn pod_of_last(&self, id: &SandboxId) -> Result<Option<String>> {
        let listed = self.client().list_pod_sandbox(v1::ListPodSandboxRequest::default()).await;
        Ok(pod_of_last(&listed.map_err(call)?.items, &id.0))
    }

    /// Removes a pod's cgroup, which the kernel refuses while a process is in it. Slices are systemd's own.
    pub(super) async fn remove_cgroup(&self, uid: &str) -> Result<()> {
        if self.cgroup_driver().await? != CgroupDriver::Cgroupfs {
            return Ok(());
        }
        let groups = possible_cgroups(uid);
        let removed = tokio::task::spawn_blocking(move || {
            let hierarchies = Hierarchies::detect()?;
            groups.iter().try_for_each(|group| hierarchies.remove(group))
        });
        removed.await.unwrap_or_else(|error| Err(error.into())).map_err(Error::io("remove a pod's cgroup"))
    }
}

/// Whoever made a sandbox has chosen its uid, so one that is more than a part of a path is none.
fn pod_of_last(sandboxes: &[v1::PodSandbox], id: &str) -> Option<String> {
    let uid_of = |sandbox: &v1::PodSandbox| sandbox.metadata.as_ref().map(|metadata| metadata.uid.clone());
    let uid = uid_of(sandboxes.iter().find(|sandbox| sandbox.id == id)?);
    let is_last = sandboxes.iter().all(|other| other.id == id || uid_of(other) != uid);
    uid.filter(|uid| is_last && !uid.is_empty() && !uid.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cgroup_goes_with_the_last_sandbox_of_its_pod() {
        let listed = [("a", "one"), ("b", "two"), ("c", "two"), ("d", "x/../../system.slice"), ("e", "")];
        let listed = listed.map(|(id, uid)| v1::PodSandbox {
            id: id.into(),
            metadata: Some(v1::PodSandboxMetadata { uid: uid.into(), ..Default::default() }),
            ..Default::default()
        });
        assert_eq!(pod_of_last(&listed, "a").as_deref(), Some("one"));
        for id in ["b", "d", "e", "gone"] {
            assert_eq!(pod_of_last(&listed, id), None, "{id}");
        }
    }
}
