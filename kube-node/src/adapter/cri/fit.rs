//! What runtimes want said in other words than the seam's.

use cri_client::v1;
use kube_node_host::cgroup::Hierarchies;

use super::config::CgroupDriver;
use super::error::{about, call};
use super::{CriRuntime, cgroup, container, sandbox};
use crate::seam::{ContainerConfig, SandboxConfig};
use crate::{Error, Result};

impl CriRuntime {
    /// The runtime's cgroup driver, asked for each time: the runtime may come back with another configuration.
    pub(super) async fn cgroup_driver(&self) -> Result<CgroupDriver> {
        match self.client().runtime_config(v1::RuntimeConfigRequest {}).await {
            Ok(answer) => Ok(said_driver(&answer).unwrap_or(self.config().cgroup_driver)),
            Err(cri_client::Error::Unsupported { .. }) => Ok(self.config().cgroup_driver),
            Err(error) => Err(call(error)),
        }
    }

    /// What a sandbox shall be, for a runtime with this `driver`.
    pub(super) fn sandbox_config(&self, from: &SandboxConfig, driver: CgroupDriver) -> v1::PodSandboxConfig {
        let mut made = sandbox::config(from);
        let Some(linux) = &mut made.linux else { return made };
        if !linux.cgroup_parent.is_empty() {
            made.annotations.insert(cgroup::PARENT.to_owned(), linux.cgroup_parent.clone());
        }
        linux.cgroup_parent = driver.parent(&linux.cgroup_parent);
        if let Some(security) = &mut linux.security_context {
            // Runtimes refuse a group without a user, and the process that holds the sandbox needs none.
            security.run_as_group = security.run_as_group.filter(|_| security.run_as_user.is_some());
        }
        made
    }

    /// What a container shall be. Runtimes refuse a group without a user, so the image's is named then.
    pub(super) async fn container_config(
        &self,
        from: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<v1::ContainerConfig> {
        if from.mounts.iter().any(|mount| mount.recursive_read_only || mount.image.is_some()) {
            let features = self.features().await?;
            from.mounts.iter().try_for_each(|mount| features.check(mount, &pod.runtime_handler))?;
        }
        let mut made = container::config(from);
        if let Some(users) = pod.linux.user_namespace {
            container::map_ids(&mut made, from, users);
        }
        if let Some(linux) = &mut made.linux {
            linux.resources = linux.resources.take().map(without_swap);
        }
        let linux = made.linux.as_mut().and_then(|linux| linux.security_context.as_mut());
        let Some(security) = linux else { return Ok(made) };
        let has_user = security.run_as_user.is_some() || !security.run_as_username.is_empty();
        if security.run_as_group.is_some() && !has_user {
            let request = v1::ImageStatusRequest { image: made.image.clone(), verbose: false };
            let answer = self.client().image_status(request).await.map_err(about("image", &from.image))?;
            (security.run_as_user, security.run_as_username) = user_of(answer.image.unwrap_or_default());
        }
        Ok(made)
    }
}

/// A memory limit holds for memory and swap together. Runtimes refuse that where the kernel does not account for swap.
pub(super) fn without_swap(mut resources: v1::LinuxContainerResources) -> v1::LinuxContainerResources {
    if resources.memory_limit_in_bytes != 0 && Hierarchies::detect().is_ok_and(|all| all.limits_swap()) {
        resources.memory_swap_limit_in_bytes = resources.memory_limit_in_bytes;
    }
    resources
}

pub(super) fn said_driver(answer: &v1::RuntimeConfigResponse) -> Option<CgroupDriver> {
    let driver = answer.linux.as_ref()?.cgroup_driver();
    Some(match driver {
        v1::CgroupDriver::Systemd => CgroupDriver::Systemd,
        v1::CgroupDriver::Cgroupfs => CgroupDriver::Cgroupfs,
    })
}

/// The user that an image's process has: a number, else a name, else root.
pub(super) fn user_of(image: v1::Image) -> (Option<v1::Int64Value>, String) {
    match (image.uid, image.username) {
        (Some(uid), _) => (Some(uid), String::new()),
        (None, name) if name.is_empty() => (Some(v1::Int64Value { value: 0 }), name),
        (None, name) => (None, name),
    }
}

/// Names the setting that helps where a sandbox was refused because the runtime has the other driver. Neither containerd nor CRI-O gives
/// that a code of its own, so it is known by their words.
pub(super) fn name_driver(error: Error, driver: CgroupDriver) -> Error {
    const WORDS: [&str; 3] = [
        "expected cgroupsPath to be of format",
        "did not receive slice as parent",
        "received systemd slice as parent",
    ];
    match error {
        Error::Failed(why) if WORDS.iter().any(|words| why.contains(words)) => Error::Failed(format!(
            "the container runtime's cgroup driver is not {driver}: set --cgroup-driver to match it: {why}"
        )),
        other => other,
    }
}
