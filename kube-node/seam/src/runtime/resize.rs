//! The part of a runtime that resizes pods in place.

use async_trait::async_trait;

use crate::{ContainerId, Error, Resources, Result, Runtime, SandboxId};

/// Changes the limits of running containers and their pods. [`Runtime::resize`] returns it.
///
/// The kubelet raises a pod's limits before those of its containers, and lowers them afterwards.
#[async_trait]
pub trait RuntimeResize: Send + Sync {
    /// Updates the resources of a running container; `None` or empty fields stay unchanged, as in
    /// [`Resources::merged_with`]. Other states fail with `Conflict`, but a container that has not started yet
    /// may be accepted. On success, the new limits are in effect. `Failed` explains why the host rejected them;
    /// the old limits then remain, possibly with some of the new ones.
    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()>;

    /// Updates a sandbox's [pod-level resources](crate::SandboxLinux::resources) in the same way. The default does
    /// nothing, for runtimes without pod-level limits.
    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        let _ = (id, resources);
        Ok(())
    }

    /// Returns a container's initial resources with all updates applied, from which a restarted kubelet learns how
    /// far a resize got. The default, `None`, is for runtimes that do not report them.
    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        let _ = id;
        Ok(None)
    }
}

/// Stands in for the resize of a runtime that has none.
struct NoResize;

#[async_trait]
impl RuntimeResize for NoResize {
    async fn update_container(&self, _: &ContainerId, _: &Resources) -> Result<()> {
        Err(Error::Unsupported("in-place resize of a running container"))
    }
}

/// Calls through [`Runtime::resize`]. If the runtime has none, `update_container` fails with
/// [`Error::Unsupported`], and the others behave as their defaults.
impl dyn Runtime + '_ {
    /// Calls [`RuntimeResize::update_container`].
    pub async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        self.resize_or_default().update_container(id, resources).await
    }

    /// Calls [`RuntimeResize::update_sandbox`].
    pub async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        self.resize_or_default().update_sandbox(id, resources).await
    }

    /// Calls [`RuntimeResize::container_resources`].
    pub async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        self.resize_or_default().container_resources(id).await
    }

    fn resize_or_default(&self) -> &dyn RuntimeResize {
        self.resize().unwrap_or(&NoResize)
    }
}
