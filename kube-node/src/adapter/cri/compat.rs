//! Adjusts sandbox and container configurations to what CRI runtimes accept.

use cri_client::v1;
use kube_node_host::cgroup::CgroupHierarchies;
use serde::Deserialize;

use super::config::CgroupDriver;
use super::error::{object_error, rpc_error};
use super::{CriRuntime, cgroup, container, sandbox};
use crate::{
    Error, Result,
    resources::cgroups::SWAP_MAX,
    seam::{ContainerConfig, SandboxConfig},
};

impl CriRuntime {
    /// Queries the runtime's cgroup driver. The result is not cached, because the runtime may restart with a
    /// different configuration.
    pub(super) async fn cgroup_driver(&self) -> Result<CgroupDriver> {
        match self.client().runtime_config(v1::RuntimeConfigRequest {}).await {
            Ok(response) => Ok(reported_cgroup_driver(&response).unwrap_or(self.config().cgroup_driver)),
            Err(cri_client::Error::Unsupported { .. }) => Ok(self.config().cgroup_driver),
            Err(error) => Err(rpc_error(error)),
        }
    }

    /// Builds the CRI sandbox configuration for a runtime that uses this cgroup `driver`.
    pub(super) fn sandbox_config(&self, from: &SandboxConfig, driver: CgroupDriver) -> v1::PodSandboxConfig {
        let mut cri_config = sandbox::config(from);
        let Some(linux) = &mut cri_config.linux else { return cri_config };
        if !linux.cgroup_parent.is_empty() {
            cri_config
                .annotations
                .insert(cgroup::CGROUP_PARENT_ANNOTATION.to_owned(), linux.cgroup_parent.clone());
        }
        linux.cgroup_parent = driver.parent(&linux.cgroup_parent);

        // Drop `run_as_group` if no user is set: runtimes reject a group without a user, and the pause
        // process needs no group.
        if let Some(security) = &mut linux.security_context
            && security.run_as_user.is_none()
        {
            security.run_as_group = None;
        }
        cri_config
    }

    /// Builds the CRI container configuration. The image's user is filled in if none is set: otherwise runtimes
    /// reject a group, and containerd 1.6 gives the process root's supplementary groups.
    pub(super) async fn container_config(
        &self,
        from: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<v1::ContainerConfig> {
        // Querying the features takes two RPCs, so it is skipped for ordinary mounts.
        if from.mounts.iter().any(|mount| mount.recursive_read_only || mount.image.is_some()) {
            let features = self.features().await?;
            for mount in &from.mounts {
                features.check_mount(mount, &pod.runtime_handler)?;
            }
        }

        let mut cri_config = container::config(from);
        if let Some(users) = pod.linux.user_namespace {
            container::apply_user_namespace(&mut cri_config, from, users);
        }
        let Some(linux) = &mut cri_config.linux else { return Ok(cri_config) };
        linux.resources = linux.resources.take().map(without_swap);

        let Some(security) = &mut linux.security_context else { return Ok(cri_config) };
        let has_user = security.run_as_user.is_some() || !security.run_as_username.is_empty();
        // Naming the user drops the image's group, which only containerd reports. Other runtimes therefore get the
        // user only if the container's own group requires one.
        if !has_user && (security.run_as_group.is_some() || self.is_containerd().await?) {
            let request = v1::ImageStatusRequest { image: cri_config.image.clone(), verbose: true };
            let response =
                self.client().image_status(request).await.map_err(object_error("image", &from.image))?;
            set_image_user(security, response);
        }
        Ok(cri_config)
    }
}

/// Disables swap by setting the memory+swap limit to the memory limit. Skipped if the kernel has no swap
/// accounting, because runtimes then reject the setting, and for a container that is allowed swap.
pub(super) fn without_swap(mut resources: v1::LinuxContainerResources) -> v1::LinuxContainerResources {
    let has_memory_limit = resources.memory_limit_in_bytes != 0;
    let may_swap = resources.unified.get(SWAP_MAX).is_some_and(|limit| limit != "0");
    if has_memory_limit && !may_swap && CgroupHierarchies::detect().is_ok_and(|all| all.supports_swap_limit())
    {
        resources.memory_swap_limit_in_bytes = resources.memory_limit_in_bytes;
    }
    resources
}

pub(super) fn reported_cgroup_driver(response: &v1::RuntimeConfigResponse) -> Option<CgroupDriver> {
    let driver = response.linux.as_ref()?.cgroup_driver();
    Some(match driver {
        v1::CgroupDriver::Systemd => CgroupDriver::Systemd,
        v1::CgroupDriver::Cgroupfs => CgroupDriver::Cgroupfs,
    })
}

/// Sets the image's user, and its group if none is set. CRI cannot name a group, so an image that does is left to
/// the runtime.
pub(super) fn set_image_user(
    security: &mut v1::LinuxContainerSecurityContext,
    status: v1::ImageStatusResponse,
) {
    if security.run_as_group.is_none()
        && let Some(group) = image_group(&status)
    {
        let Ok(gid) = group.parse() else { return };
        security.run_as_group = Some(v1::Int64Value { value: gid });
    }

    match image_user(status.image.unwrap_or_default()) {
        ImageUser::Uid(value) => security.run_as_user = Some(v1::Int64Value { value }),
        ImageUser::Name(name) => security.run_as_username = name,
    }
}

/// The `info` entry of containerd's verbose image status.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerdImageInfo {
    image_spec: OciImageSpec,
}

#[derive(Deserialize)]
struct OciImageSpec {
    config: OciImageConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct OciImageConfig {
    user: String,
}

/// Returns the group of `USER user:group`, if the image has one and the runtime reports it as containerd does.
fn image_group(status: &v1::ImageStatusResponse) -> Option<String> {
    let info: ContainerdImageInfo = serde_json::from_str(status.info.get("info")?).ok()?;
    let (_, group) = info.image_spec.config.user.split_once(':')?;
    Some(group.to_owned())
}

/// The user that an image runs as.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ImageUser {
    Uid(i64),
    Name(String),
}

/// Returns an image's UID, otherwise its user name, otherwise root.
pub(super) fn image_user(image: v1::Image) -> ImageUser {
    const ROOT_UID: i64 = 0;

    if let Some(uid) = image.uid {
        return ImageUser::Uid(uid.value);
    }
    if image.username.is_empty() { ImageUser::Uid(ROOT_UID) } else { ImageUser::Name(image.username) }
}

/// Adds a hint about `--cgroup-driver` if a sandbox was rejected for a cgroup driver mismatch. Neither
/// containerd nor CRI-O has a status code for this case, so the message is matched.
pub(super) fn add_cgroup_driver_hint(error: Error, driver: CgroupDriver) -> Error {
    const MISMATCH_MESSAGES: [&str; 3] = [
        "expected cgroupsPath to be of format",
        "did not receive slice as parent",
        "received systemd slice as parent",
    ];
    match error {
        Error::Failed(message) if MISMATCH_MESSAGES.iter().any(|pattern| message.contains(pattern)) => {
            Error::Failed(format!(
                "the container runtime's cgroup driver is not {driver}: set --cgroup-driver to match it: {message}"
            ))
        }
        other => other,
    }
}
