//! Implements the `Runtime` trait over CRI.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use cri_client::v1;
use futures::{StreamExt, stream::BoxStream};
use tokio_stream::wrappers::BroadcastStream;

use super::compat::{add_cgroup_driver_hint, without_swap};
use super::error::{ignore_not_found, is_unknown_handler, object_error, rpc_error};
use super::inspect::{ceil_seconds, is_running, is_startable, runtime_info};
use super::{CriRuntime, container, inspect, linux, sandbox, stats};
use crate::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerStats, ContainerStatus, ContainerUser,
    ImageService, Resources, Runtime, RuntimeCapabilities, RuntimeEvent, RuntimeEventKind, RuntimeInfo,
    RuntimeMetrics, RuntimeResize, RuntimeStreams, SandboxConfig, SandboxFilter, SandboxId, SandboxStatus,
    StatsScope,
};
use crate::{Error, Result};

#[async_trait]
impl Runtime for CriRuntime {
    async fn info(&self) -> Result<RuntimeInfo> {
        let version = self.client().version(v1::VersionRequest::default()).await.map_err(rpc_error)?;
        let status = self.client().status(v1::StatusRequest::default()).await.map_err(rpc_error)?;
        let info = runtime_info(version, status.status.unwrap_or_default().conditions);
        if !info.ready || !info.network_ready {
            return Ok(info);
        }

        // The network behind the runtime's CNI plugin has to be ready as well.
        let Some(cni) = &self.cni else { return Ok(info) };
        let network = cni.network().ready().await?;
        let reason = if network.ready { String::new() } else { "NetworkPluginNotReady".to_owned() };
        Ok(RuntimeInfo { network_ready: network.ready, reason, message: network.message, ..info })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        // The runtime calls the CNI plugin during `RunPodSandbox`, so the registration must outlive the call.
        let _registration = self.cni.as_ref().map(|cni| cni.register_sandbox(config));
        let driver = self.cgroup_driver().await?;
        let error = match self.create_cgroup_and_sandbox(config, driver).await {
            Ok(id) => return Ok(id),
            Err(error) => error,
        };

        if let Err(error) = self.roll_back_pod_cgroup(config, driver).await {
            tracing::warn!(pod = %config.pod, %error, "failed to remove a cgroup, leaving it behind");
        }
        match error {
            Error::Failed(message) if is_unknown_handler(&message) => Err(Error::Invalid(message)),
            error => Err(add_cgroup_driver_hint(error, driver)),
        }
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        let request = v1::StopPodSandboxRequest { pod_sandbox_id: id.0.clone() };
        ignore_not_found(self.client().stop_pod_sandbox(request).await, "sandbox", &id.0)
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.stop_sandbox(id).await?;
        // Remove the pod's cgroup before its sandbox: after a crash between the two steps, the sandbox is the
        // only record of the pod.
        if let Err(error) = self.remove_pod_cgroup(id).await {
            tracing::warn!(sandbox = %id, %error, "failed to remove a cgroup, leaving it behind");
        }

        let request = v1::RemovePodSandboxRequest { pod_sandbox_id: id.0.clone() };
        ignore_not_found(self.client().remove_pod_sandbox(request).await, "sandbox", &id.0)
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let request = v1::ListPodSandboxRequest { filter: Some(sandbox::filter(filter)) };
        let mut listed = self.client().list_pod_sandbox(request).await.map_err(rpc_error)?.items;
        // Each sandbox costs a status RPC, so drop those of other pods first.
        if let Some(uid) = &filter.pod_uid {
            listed.retain(|item| item.metadata.as_ref().is_some_and(|metadata| metadata.uid == *uid));
        }

        let ids = listed.into_iter().map(|item| item.id).collect();
        let mut statuses = inspect::sandboxes(self.client(), ids).await?;
        statuses.retain(|status| filter.matches(status));
        Ok(statuses)
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId> {
        let cri_config = self.container_config(config, sandbox_config).await?;
        let driver = self.cgroup_driver().await?;
        let request = v1::CreateContainerRequest {
            pod_sandbox_id: sandbox.0.clone(),
            config: Some(cri_config),
            sandbox_config: Some(self.sandbox_config(sandbox_config, driver)),
        };

        match self.client().create_container(request).await.map_err(object_error("sandbox", &sandbox.0)) {
            Ok(response) => Ok(ContainerId(response.container_id)),
            Err(error) => Err(self.classify_create_error(sandbox, &config.name, config.attempt, error).await),
        }
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let request = v1::StartContainerRequest { container_id: id.0.clone() };
        match self.client().start_container(request).await.map_err(object_error("container", &id.0)) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.classify_error(id, error, is_startable).await),
        }
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, _signal: Option<&str>) -> Result<()> {
        let request = v1::StopContainerRequest { container_id: id.0.clone(), timeout: ceil_seconds(grace) };
        ignore_not_found(self.client().stop_container(request).await, "container", &id.0)
    }

    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
        let request = v1::ContainerStatusRequest { container_id: id.0.clone(), verbose: false };
        let response =
            self.client().container_status(request).await.map_err(object_error("container", &id.0))?;
        Ok(response.status.and_then(|status| linux::user(&status.user?.linux?)))
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        let request = v1::RemoveContainerRequest { container_id: id.0.clone() };
        ignore_not_found(self.client().remove_container(request).await, "container", &id.0)
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let request = v1::ListContainersRequest { filter: Some(container::filter(filter)) };
        let listed = self.client().list_containers(request).await.map_err(rpc_error)?.containers;
        let ids = listed.into_iter().map(|item| (item.id, SandboxId(item.pod_sandbox_id))).collect();
        let mut statuses = inspect::containers(self.client(), ids).await?;
        statuses.retain(|status| filter.matches(status));
        Ok(statuses)
    }

    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        let events = BroadcastStream::new(self.subscribe()).map(|received| match received {
            Ok(event) => event,
            Err(_lagged) => RuntimeEvent { pod_uid: String::new(), kind: RuntimeEventKind::Lagged },
        });
        events.boxed()
    }

    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(self.clone())
    }

    fn streams(&self) -> Option<&dyn RuntimeStreams> {
        Some(self)
    }

    fn resize(&self) -> Option<&dyn RuntimeResize> {
        Some(self)
    }

    fn metrics(&self) -> Option<&dyn RuntimeMetrics> {
        Some(self)
    }

    async fn capabilities(&self, handler: &str) -> Result<RuntimeCapabilities> {
        let cgroups = Some(self.cgroup_driver().await?);
        Ok(RuntimeCapabilities { cgroups, ..self.features().await?.capabilities(handler) })
    }

    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        if let Some(cni) = &self.cni {
            cni.network().configure(cidrs).await?;
        }

        let pod_cidr = cidrs.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let network_config = Some(v1::NetworkConfig { pod_cidr });
        let runtime_config = Some(v1::RuntimeConfig { network_config });
        let request = v1::UpdateRuntimeConfigRequest { runtime_config };
        self.client().update_runtime_config(request).await.map_err(rpc_error)?;
        Ok(())
    }
}

impl CriRuntime {
    async fn create_cgroup_and_sandbox(
        &self,
        config: &SandboxConfig,
        driver: super::CgroupDriver,
    ) -> Result<SandboxId> {
        Self::create_pod_cgroup(config, driver).await?;

        let request = v1::RunPodSandboxRequest {
            config: Some(self.sandbox_config(config, driver)),
            runtime_handler: config.runtime_handler.clone(),
        };
        let response = self
            .client()
            .run_pod_sandbox(request)
            .await
            .map_err(object_error("sandbox", &config.pod.name))?;
        Ok(SandboxId(response.pod_sandbox_id))
    }
}

#[async_trait]
impl RuntimeResize for CriRuntime {
    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        let request = v1::UpdateContainerResourcesRequest {
            container_id: id.0.clone(),
            linux: Some(without_swap(linux::resources(resources))),
            ..Default::default()
        };
        let result = self.client().update_container_resources(request).await;
        match result.map_err(object_error("container", &id.0)) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.classify_error(id, error, is_running).await),
        }
    }

    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        self.update_pod_cgroup(id, resources).await
    }

    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        let request = v1::ContainerStatusRequest { container_id: id.0.clone(), verbose: false };
        let response =
            self.client().container_status(request).await.map_err(object_error("container", &id.0))?;
        let resources = response.status.and_then(|status| status.resources?.linux);
        Ok(resources.as_ref().map(linux::resources_from_cri))
    }
}

#[async_trait]
impl RuntimeMetrics for CriRuntime {
    async fn stats(&self, filter: &ContainerFilter, scope: StatsScope) -> Result<Vec<ContainerStats>> {
        let request = v1::ListContainerStatsRequest { filter: Some(stats::filter(filter)) };
        let response = self.client().list_container_stats(request).await.map_err(rpc_error)?;
        Ok(response.stats.into_iter().filter_map(|from| stats::container(from, scope)).collect())
    }
}
