//! Handlers for the CRI container RPCs.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cri_client::v1;

use super::lookup::{matches_id_filter, optional};
use super::{CriService, admit, parse, report};
use crate::{
    Error, Result,
    adapter::cri::container,
    host::blocking::blocking,
    seam::{
        ContainerConfig, ContainerFilter, ContainerStatus, ImageRef, ImageStatus, Mount, NamespaceMode,
        SandboxConfig, SandboxId,
    },
};

impl CriService {
    pub(super) async fn create_container(
        &self,
        request: v1::CreateContainerRequest,
    ) -> Result<v1::CreateContainerResponse> {
        let sandbox = self.sandbox(&request.pod_sandbox_id).await?.id;
        let pod = self.sandbox_config(&sandbox, request.sandbox_config).await?;
        let mut config = parse::container(request.config.unwrap_or_default(), &pod)?;

        let capabilities = self.runtime.capabilities(&pod.runtime_handler).await?;
        admit::container(&config, &capabilities)?;
        self.resolve_references(&mut config).await?;

        let _lock = self.locks.lock(&sandbox.0).await;
        let id = self.runtime.create_container(&sandbox, &config, &pod).await?;
        Ok(v1::CreateContainerResponse { container_id: id.0 })
    }

    /// Returns a sandbox's configuration from the runtime, falling back to the copy in the client's request.
    async fn sandbox_config(
        &self,
        id: &SandboxId,
        from_request: Option<v1::PodSandboxConfig>,
    ) -> Result<SandboxConfig> {
        if let Some(config) = self.runtime.inspect_sandbox(id).await? {
            return Ok(config);
        }
        let cgroup_driver = self.runtime.capabilities("").await?.cgroups;
        parse::sandbox(from_request.unwrap_or_default(), String::new(), cgroup_driver)
    }

    /// Resolves image and container references to IDs, and symlinks in host paths.
    async fn resolve_references(&self, config: &mut ContainerConfig) -> Result<()> {
        config.image = self.image_id(&config.image).await?;
        for mount in &mut config.mounts {
            match &mut mount.image {
                Some(volume) => volume.image = self.image_id(&volume.image).await?,
                None => resolve_host_path(mount).await?,
            }
        }
        if let NamespaceMode::Target(target) = &mut config.linux.security.namespaces.pid {
            *target = self.container(target).await?.id.0;
        }
        Ok(())
    }

    async fn image_id(&self, name: &str) -> Result<ImageRef> {
        let found = self.runtime.images().status(name).await?;
        found.map(|image| image.id).ok_or_else(|| Error::not_found("image", name))
    }

    pub(super) async fn start_container(
        &self,
        request: v1::StartContainerRequest,
    ) -> Result<v1::StartContainerResponse> {
        let container = self.container(&request.container_id).await?;
        let _lock = self.locks.lock(&container.sandbox.0).await;
        self.runtime.start_container(&container.id).await.map(|()| v1::StartContainerResponse {})
    }

    pub(super) async fn stop_container(
        &self,
        request: v1::StopContainerRequest,
    ) -> Result<v1::StopContainerResponse> {
        if let Some(container) = optional(self.container(&request.container_id).await)? {
            let grace = Duration::from_secs(u64::try_from(request.timeout).unwrap_or(0));
            let signal = container.annotations.get(parse::STOP_SIGNAL_ANNOTATION).map(String::as_str);
            self.runtime.stop_container(&container.id, grace, signal).await?;
        }
        Ok(v1::StopContainerResponse {})
    }

    pub(super) async fn remove_container(
        &self,
        request: v1::RemoveContainerRequest,
    ) -> Result<v1::RemoveContainerResponse> {
        if let Some(container) = optional(self.container(&request.container_id).await)? {
            let _lock = self.locks.lock(&container.sandbox.0).await;
            self.runtime.remove_container(&container.id).await?;
        }
        Ok(v1::RemoveContainerResponse {})
    }

    pub(super) async fn update_container_resources(
        &self,
        request: v1::UpdateContainerResourcesRequest,
    ) -> Result<v1::UpdateContainerResourcesResponse> {
        let container = self.container(&request.container_id).await?;
        let resources = parse::resources(request.linux.unwrap_or_default())?;
        let _lock = self.locks.lock(&container.sandbox.0).await;
        self.runtime.update_container(&container.id, &resources).await?;
        Ok(v1::UpdateContainerResourcesResponse {})
    }

    pub(super) async fn reopen_container_log(
        &self,
        request: v1::ReopenContainerLogRequest,
    ) -> Result<v1::ReopenContainerLogResponse> {
        let container = self.container(&request.container_id).await?;
        self.runtime.reopen_log(&container.id).await.map(|()| v1::ReopenContainerLogResponse {})
    }

    pub(super) async fn list_containers(
        &self,
        request: v1::ListContainersRequest,
    ) -> Result<v1::ListContainersResponse> {
        let selected = self.select_containers(&request.filter.unwrap_or_default()).await?;
        let images = self.runtime.images().list().await?;
        let containers = selected.into_iter().map(|status| report::container(status, &images)).collect();
        Ok(v1::ListContainersResponse { containers })
    }

    pub(super) async fn container_status(
        &self,
        request: v1::ContainerStatusRequest,
    ) -> Result<v1::ContainerStatusResponse> {
        let container = self.container(&request.container_id).await?;
        let config =
            if request.verbose { self.runtime.inspect_container(&container.id).await? } else { None };
        let status = self.build_container_status(container, &self.runtime.images().list().await?).await?;
        Ok(v1::ContainerStatusResponse { status: Some(status), info: report::info(config.as_ref()) })
    }

    /// Returns the statuses of a sandbox's containers, skipping any that are removed concurrently.
    pub(super) async fn container_statuses(&self, sandbox: &SandboxId) -> Result<Vec<v1::ContainerStatus>> {
        let images = self.runtime.images().list().await?;
        let mut statuses = Vec::new();
        for container in self.containers_of(sandbox).await? {
            if let Some(status) = optional(self.build_container_status(container, &images).await)? {
                statuses.push(status);
            }
        }
        Ok(statuses)
    }

    async fn build_container_status(
        &self,
        container: ContainerStatus,
        images: &[ImageStatus],
    ) -> Result<v1::ContainerStatus> {
        let mounts = self.runtime.inspect_container(&container.id).await?.map(|config| config.mounts);
        let resources = self.runtime.container_resources(&container.id).await?;
        let user = self.runtime.container_user(&container.id).await?.map(report::user);
        let status =
            report::container_status(container, images, &mounts.unwrap_or_default(), resources.as_ref());
        Ok(v1::ContainerStatus { user, ..status })
    }

    pub(super) async fn select_containers(
        &self,
        filter: &v1::ContainerFilter,
    ) -> Result<Vec<ContainerStatus>> {
        let selector = ContainerFilter {
            state: filter.state.map(|selector| container::state(selector.state())),
            labels: filter.label_selector.clone().into_iter().collect(),
            ..ContainerFilter::default()
        };
        let mut all = self.runtime.containers(&selector).await?;
        all.retain(|container| {
            matches_id_filter(&filter.id, &container.id.0)
                && matches_id_filter(&filter.pod_sandbox_id, &container.sandbox.0)
        });
        Ok(all)
    }
}

/// Canonicalizes a mount's host path, and creates a directory if the path is missing. Kubelets leave that to
/// the runtime for a `hostPath` volume without a type.
async fn resolve_host_path(mount: &mut Mount) -> Result<()> {
    let path = mount.host_path.clone();
    let context = format!("resolve the host path {}", path.display());
    mount.host_path = blocking(move || canonicalize_or_create(&path).map_err(Error::io(context))).await?;
    Ok(())
}

fn canonicalize_or_create(path: &Path) -> io::Result<PathBuf> {
    match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            std::fs::create_dir_all(path)?;
            path.canonicalize()
        }
        resolved => resolved,
    }
}
