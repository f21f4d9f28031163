//! Handlers for the CRI pod sandbox RPCs.

use cri_client::v1;

use super::lookup::{matches_id_filter, optional};
use super::{CriService, admit, parse, report};
use crate::seam::{SandboxFilter, SandboxStatus};
use crate::{Error, Result};

impl CriService {
    pub(super) async fn run_pod_sandbox(
        &self,
        request: v1::RunPodSandboxRequest,
    ) -> Result<v1::RunPodSandboxResponse> {
        let capabilities = self.runtime.capabilities(&request.runtime_handler).await?;
        let config = parse::sandbox(
            request.config.unwrap_or_default(),
            request.runtime_handler,
            capabilities.cgroups,
        )?;
        admit::sandbox(&config, &capabilities)?;

        // A kubelet retries after a timeout, and the retry must not create a second sandbox.
        let _lock = self.locks.lock(&config.pod.uid).await;
        let others = self.runtime.sandboxes(&SandboxFilter::of_pod(&config.pod.uid)).await?;
        let duplicate =
            others.iter().find(|other| other.pod == config.pod && other.attempt == config.attempt);
        if let Some(SandboxStatus { pod, attempt, id, .. }) = duplicate {
            return Err(Error::Conflict(format!("sandbox {pod} attempt {attempt} already exists as {id}")));
        }

        let id = self.runtime.run_sandbox(&config).await?;
        Ok(v1::RunPodSandboxResponse { pod_sandbox_id: id.0 })
    }

    pub(super) async fn stop_pod_sandbox(
        &self,
        request: v1::StopPodSandboxRequest,
    ) -> Result<v1::StopPodSandboxResponse> {
        if let Some(sandbox) = optional(self.sandbox(&request.pod_sandbox_id).await)? {
            let _lock = self.locks.lock(&sandbox.pod.uid).await;
            self.runtime.stop_sandbox(&sandbox.id).await?;
        }
        Ok(v1::StopPodSandboxResponse {})
    }

    pub(super) async fn remove_pod_sandbox(
        &self,
        request: v1::RemovePodSandboxRequest,
    ) -> Result<v1::RemovePodSandboxResponse> {
        if let Some(sandbox) = optional(self.sandbox(&request.pod_sandbox_id).await)? {
            // The sandbox's containers are removed with it, so their RPCs are excluded as well.
            let _pod_lock = self.locks.lock(&sandbox.pod.uid).await;
            let _containers_lock = self.locks.lock(&sandbox.id.0).await;
            self.runtime.remove_sandbox(&sandbox.id).await?;
        }
        Ok(v1::RemovePodSandboxResponse {})
    }

    pub(super) async fn pod_sandbox_status(
        &self,
        request: v1::PodSandboxStatusRequest,
    ) -> Result<v1::PodSandboxStatusResponse> {
        let timestamp = report::unix_nanos(self.clock.now());
        let sandbox = self.sandbox(&request.pod_sandbox_id).await?;
        let config = self.runtime.inspect_sandbox(&sandbox.id).await?;
        let verbose_config = if request.verbose { config.as_ref() } else { None };

        Ok(v1::PodSandboxStatusResponse {
            containers_statuses: self.container_statuses(&sandbox.id).await?,
            info: report::info(verbose_config),
            status: Some(report::sandbox_status(sandbox, config.as_ref())),
            timestamp,
        })
    }

    pub(super) async fn list_pod_sandbox(
        &self,
        request: v1::ListPodSandboxRequest,
    ) -> Result<v1::ListPodSandboxResponse> {
        let mut items = Vec::new();
        for sandbox in self.select_sandboxes(&request.filter.unwrap_or_default()).await? {
            // A sandbox that was removed concurrently is listed without a runtime handler.
            let config = optional(self.runtime.inspect_sandbox(&sandbox.id).await)?.flatten();
            items.push(report::sandbox(
                sandbox,
                config.map(|config| config.runtime_handler).unwrap_or_default(),
            ));
        }
        Ok(v1::ListPodSandboxResponse { items })
    }

    /// Only checks that the sandbox exists. The RPC is a notification: the kubelet has already updated the
    /// pod's cgroup.
    pub(super) async fn update_pod_sandbox_resources(
        &self,
        request: v1::UpdatePodSandboxResourcesRequest,
    ) -> Result<v1::UpdatePodSandboxResourcesResponse> {
        self.sandbox(&request.pod_sandbox_id).await.map(|_| v1::UpdatePodSandboxResourcesResponse {})
    }

    pub(super) async fn select_sandboxes(&self, filter: &v1::PodSandboxFilter) -> Result<Vec<SandboxStatus>> {
        let mut all = self.runtime.sandboxes(&SandboxFilter::default()).await?;
        all.retain(|sandbox| {
            matches_id_filter(&filter.id, &sandbox.id.0)
                && filter
                    .state
                    .is_none_or(|selected| selected.state() == report::sandbox_state(sandbox.state))
                && filter.label_selector.iter().all(|(key, value)| sandbox.labels.get(key) == Some(value))
        });
        Ok(all)
    }
}
