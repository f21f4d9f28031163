//! The runtime service.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use cri_client::{streaming, v1};
use futures::{StreamExt, stream::BoxStream};
use tokio_stream::wrappers::BroadcastStream;

use super::error::{about, call, gone_is_done, unknown_handler};
use super::fit::{name_driver, without_swap};
use super::look::{info, running, seconds, startable};
use super::{CriRuntime, container, linux, look, sandbox, session, stats};
use crate::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerStats, ContainerStatus, ContainerUser,
    DuplexStream, ExecOutput, ExecRequest, ExecSession, FsUsage, ImageService, Isolation, Resources, Runtime,
    RuntimeEvent, RuntimeEventKind, RuntimeInfo, SandboxConfig, SandboxFilter, SandboxId, SandboxStatus,
};
use crate::{Error, Result};

#[async_trait]
impl Runtime for CriRuntime {
    async fn info(&self) -> Result<RuntimeInfo> {
        let version = self.client().version(v1::VersionRequest::default()).await.map_err(call)?;
        let status = self.client().status(v1::StatusRequest::default()).await.map_err(call)?;
        let info = info(version, status.status.unwrap_or_default().conditions);
        let Some(cni) = self.cni.as_ref().filter(|_| info.ready && info.network_ready) else {
            return Ok(info);
        };
        let network = cni.network().ready().await?;
        let reason = if network.ready { String::new() } else { "NetworkPluginNotReady".to_owned() };
        Ok(RuntimeInfo { network_ready: network.ready, reason, message: network.message, ..info })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        let _expected = self.cni.as_ref().map(|cni| cni.expect(config));
        let driver = self.cgroup_driver().await?;
        let request = v1::RunPodSandboxRequest {
            config: Some(self.sandbox_config(config, driver)),
            runtime_handler: config.runtime_handler.clone(),
        };
        let made = async {
            Self::make_cgroup(config, driver).await?;
            self.client().run_pod_sandbox(request).await.map_err(about("sandbox", &config.pod.name))
        };
        let made = made.await;
        if made.is_err()
            && let Err(error) = self.unmake_cgroup(config, driver).await
        {
            tracing::warn!(pod = %config.pod, %error, "failed to remove a cgroup");
        }
        match made {
            Ok(answer) => Ok(SandboxId(answer.pod_sandbox_id)),
            Err(Error::Failed(message)) if unknown_handler(&message) => Err(Error::Invalid(message)),
            Err(error) => Err(name_driver(error, driver)),
        }
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        let request = v1::StopPodSandboxRequest { pod_sandbox_id: id.0.clone() };
        gone_is_done(self.client().stop_pod_sandbox(request).await, "sandbox", &id.0)
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.stop_sandbox(id).await?;
        // Before the sandbox, which is all that tells of the pod after a crash in between.
        if let Err(error) = self.remove_cgroup(id).await {
            tracing::warn!(sandbox = %id, %error, "failed to remove a cgroup");
        }
        let request = v1::RemovePodSandboxRequest { pod_sandbox_id: id.0.clone() };
        gone_is_done(self.client().remove_pod_sandbox(request).await, "sandbox", &id.0)
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let request = v1::ListPodSandboxRequest { filter: Some(sandbox::filter(filter)) };
        let listed = self.client().list_pod_sandbox(request).await.map_err(call)?.items;
        let of_pod = |item: &v1::PodSandbox| {
            let uid = item.metadata.as_ref().map(|metadata| &metadata.uid);
            filter.pod_uid.is_none() || filter.pod_uid.as_ref() == uid
        };
        let ids = listed.into_iter().filter(of_pod).map(|item| item.id).collect();
        let mut found = look::sandboxes(self.client(), ids).await?;
        found.retain(|status| filter.matches(status));
        Ok(found)
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId> {
        let request = v1::CreateContainerRequest {
            pod_sandbox_id: sandbox.0.clone(),
            config: Some(self.container_config(config, sandbox_config).await?),
            sandbox_config: Some(self.sandbox_config(sandbox_config, self.cgroup_driver().await?)),
        };
        match self.client().create_container(request).await.map_err(about("sandbox", &sandbox.0)) {
            Ok(answer) => Ok(ContainerId(answer.container_id)),
            Err(error) => Err(self.refine_create(sandbox, (&config.name, config.attempt), error).await),
        }
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let request = v1::StartContainerRequest { container_id: id.0.clone() };
        match self.client().start_container(request).await.map_err(about("container", &id.0)) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.refine(id, error, startable).await),
        }
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, _signal: Option<&str>) -> Result<()> {
        let request = v1::StopContainerRequest { container_id: id.0.clone(), timeout: seconds(grace) };
        gone_is_done(self.client().stop_container(request).await, "container", &id.0)
    }

    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        let request = v1::UpdateContainerResourcesRequest {
            container_id: id.0.clone(),
            linux: Some(without_swap(linux::resources(resources))),
            ..Default::default()
        };
        match self.client().update_container_resources(request).await.map_err(about("container", &id.0)) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.refine(id, error, running).await),
        }
    }

    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        self.limit_cgroup(id, resources).await
    }

    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        let request = v1::ContainerStatusRequest { container_id: id.0.clone(), verbose: false };
        let answer = self.client().container_status(request).await.map_err(about("container", &id.0))?;
        let resources = answer.status.and_then(|status| status.resources?.linux);
        Ok(resources.as_ref().map(linux::found))
    }

    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
        let request = v1::ContainerStatusRequest { container_id: id.0.clone(), verbose: false };
        let answer = self.client().container_status(request).await.map_err(about("container", &id.0))?;
        Ok(answer.status.and_then(|status| linux::user(&status.user?.linux?)))
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        let request = v1::RemoveContainerRequest { container_id: id.0.clone() };
        gone_is_done(self.client().remove_container(request).await, "container", &id.0)
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let request = v1::ListContainersRequest { filter: Some(container::filter(filter)) };
        let listed = self.client().list_containers(request).await.map_err(call)?.containers;
        let ids = listed.into_iter().map(|item| (item.id, SandboxId(item.pod_sandbox_id))).collect();
        let mut found = look::containers(self.client(), ids).await?;
        found.retain(|status| filter.matches(status));
        Ok(found)
    }

    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        let request = v1::ReopenContainerLogRequest { container_id: id.0.clone() };
        match self.client().reopen_container_log(request).await.map_err(about("container", &id.0)) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.refine(id, error, running).await),
        }
    }

    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        match self.client().exec(session::exec(id, &request)).await.map_err(about("container", &id.0)) {
            Ok(answer) => session::open(&answer.url, &request).await,
            Err(error) => Err(self.refine(id, error, running).await),
        }
    }

    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        // The protocol's 0 means without limit.
        let limit = seconds(timeout).max(1);
        let request =
            v1::ExecSyncRequest { container_id: id.0.clone(), cmd: command.to_vec(), timeout: limit };
        match self.client().exec_sync(request).await.map_err(about("container", &id.0)) {
            Ok(answer) => Ok(session::output(answer)),
            Err(Error::Deadline(_)) => Err(Error::Deadline(format!("command {command:?} after {timeout:?}"))),
            Err(error) => Err(self.refine(id, error, running).await),
        }
    }

    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        match self.client().attach(session::attach(id, &request)).await.map_err(about("container", &id.0)) {
            Ok(answer) => {
                let session = session::open(&answer.url, &request).await?;
                Ok(session::ends_with_container(session, self.clone(), id.clone()))
            }
            Err(error) => Err(self.refine(id, error, running).await),
        }
    }

    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        let request = v1::PortForwardRequest { pod_sandbox_id: sandbox.0.clone(), port: vec![port.into()] };
        let prepared = self.client().port_forward(request).await.map_err(about("sandbox", &sandbox.0))?;
        Ok(Box::new(streaming::forward(&prepared.url, port).await.map_err(call)?))
    }

    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        let lagged = || RuntimeEvent { pod_uid: String::new(), kind: RuntimeEventKind::Lagged };
        BroadcastStream::new(self.subscribe()).map(move |event| event.unwrap_or_else(|_| lagged())).boxed()
    }

    async fn stats(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>> {
        let request = v1::ListContainerStatsRequest { filter: Some(stats::filter(filter)) };
        let answer = self.client().list_container_stats(request).await.map_err(call)?;
        Ok(answer.stats.into_iter().filter_map(stats::container).collect())
    }

    async fn writable_layer(&self, id: &ContainerId) -> Result<Option<FsUsage>> {
        let filter = Some(stats::filter(&ContainerFilter::by_id(id.clone())));
        let answer = self.client().list_container_stats(v1::ListContainerStatsRequest { filter }).await;
        let layer = answer.map_err(call)?.stats.into_iter().find_map(|stats| stats.writable_layer);
        Ok(layer.map(|layer| stats::usage(&[layer])))
    }

    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(self.clone())
    }

    async fn isolation(&self, handler: &str) -> Result<Isolation> {
        let cgroups = Some(self.cgroup_driver().await?);
        let mut isolation = self.features().await?.isolation(handler);
        isolation.cgroups = cgroups;
        Ok(isolation)
    }

    async fn handlers(&self) -> Result<Vec<String>> {
        Ok(self.features().await?.handlers())
    }

    /// A runtime that is too old for them (containerd before 1.7) leaves them out without a word.
    fn knows_cdi(&self) -> bool {
        true
    }

    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        if let Some(cni) = &self.cni {
            cni.network().configure(cidrs).await?;
        }
        let pod_cidr = cidrs.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let network_config = Some(v1::NetworkConfig { pod_cidr });
        let runtime_config = Some(v1::RuntimeConfig { network_config });
        let request = v1::UpdateRuntimeConfigRequest { runtime_config };
        self.client().update_runtime_config(request).await.map(|_| ()).map_err(call)
    }
}
