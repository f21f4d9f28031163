//! Handlers for the CRI RPCs that report the runtime's version, status and configuration.

use std::io::ErrorKind;

use cri_client::v1;
use kube_node_host::private::replace;

use super::CriService;
use crate::seam::{CgroupDriver, RuntimeInfo};
use crate::{Error, Result};

/// The only version of the kubelet's runtime API that kubelets accept.
const KUBELET_API_VERSION: &str = "0.1.0";

impl CriService {
    pub(super) async fn version(&self, _: v1::VersionRequest) -> Result<v1::VersionResponse> {
        let RuntimeInfo { name, version, .. } = self.runtime.info().await?;
        Ok(v1::VersionResponse {
            version: KUBELET_API_VERSION.to_owned(),
            runtime_name: name,
            // The kubelet rejects an empty runtime version.
            runtime_version: if version.is_empty() { "0.0.0".to_owned() } else { version },
            runtime_api_version: "v1".to_owned(),
        })
    }

    pub(super) async fn status(&self, _: v1::StatusRequest) -> Result<v1::StatusResponse> {
        let info = self.runtime.info().await?;
        let conditions = vec![
            condition("RuntimeReady", info.ready, &info),
            condition("NetworkReady", info.network_ready, &info),
        ];
        let default = self.runtime.capabilities("").await?;
        let mut runtime_handlers = Vec::new();
        for name in default.handler_names() {
            let capabilities = self.runtime.capabilities(&name).await?;
            let features = v1::RuntimeHandlerFeatures {
                recursive_read_only_mounts: capabilities.recursive_read_only,
                user_namespaces: capabilities.user_namespaces,
            };
            runtime_handlers.push(v1::RuntimeHandler { name, features: Some(features) });
        }
        let supplemental_groups_policy = default.strict_groups;
        Ok(v1::StatusResponse {
            status: Some(v1::RuntimeStatus { conditions }),
            runtime_handlers,
            features: Some(v1::RuntimeFeatures { supplemental_groups_policy }),
            ..Default::default()
        })
    }

    pub(super) async fn runtime_config(
        &self,
        _: v1::RuntimeConfigRequest,
    ) -> Result<v1::RuntimeConfigResponse> {
        let driver = match self.runtime.capabilities("").await?.cgroups {
            Some(CgroupDriver::Systemd) => v1::CgroupDriver::Systemd,
            _ => v1::CgroupDriver::Cgroupfs,
        };
        Ok(v1::RuntimeConfigResponse {
            linux: Some(v1::LinuxRuntimeConfiguration { cgroup_driver: driver.into() }),
        })
    }

    pub(super) async fn update_runtime_config(
        &self,
        request: v1::UpdateRuntimeConfigRequest,
    ) -> Result<v1::UpdateRuntimeConfigResponse> {
        let pod_cidr =
            request.runtime_config.and_then(|config| config.network_config).unwrap_or_default().pod_cidr;
        // CRI specifies that an empty pod CIDR is ignored.
        if pod_cidr.is_empty() {
            return Ok(v1::UpdateRuntimeConfigResponse {});
        }

        let _lock = self.pod_cidr_lock.lock().await;
        self.set_pod_cidrs(&pod_cidr).await?;
        if let Some(file) = &self.pod_cidr_file {
            replace(file, pod_cidr.as_bytes()).map_err(Error::io(format!("write {}", file.display())))?;
        }
        Ok(v1::UpdateRuntimeConfigResponse {})
    }

    /// Passes the pod CIDRs that an earlier server persisted to the runtime.
    pub(super) async fn restore_pod_cidrs(&self) -> Result<()> {
        let Some(file) = &self.pod_cidr_file else { return Ok(()) };
        match tokio::fs::read_to_string(file).await {
            Ok(saved) => self.set_pod_cidrs(&saved).await,
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::io(format!("read {}", file.display()))(error)),
        }
    }

    /// Passes a comma-separated list of pod CIDRs to the runtime.
    async fn set_pod_cidrs(&self, list: &str) -> Result<()> {
        let cidrs = list.split(',').map(|cidr| cidr.trim().parse()).collect::<Result<Vec<_>, _>>();
        let cidrs = cidrs.map_err(|error| Error::Invalid(format!("pod CIDR {list:?}: {error}")))?;
        self.runtime.set_pod_cidrs(&cidrs).await
    }
}

/// Builds a runtime condition. Only a false one has a reason and a message.
fn condition(kind: &str, status: bool, info: &RuntimeInfo) -> v1::RuntimeCondition {
    let mut condition = v1::RuntimeCondition { r#type: kind.to_owned(), status, ..Default::default() };
    if !status {
        condition.reason = info.reason.clone();
        condition.message = info.message.clone();
    }
    condition
}
