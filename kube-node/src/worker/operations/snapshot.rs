//! The view of a pod that an operation works on.

use std::sync::Arc;

use k8s_openapi::api::{core::v1::Pod, node::v1::RuntimeClass};
use kube::Api;

use crate::{
    Error, Result,
    container::dns,
    pod::{
        config::sandbox_config,
        names,
        security::has_user_namespace,
        spec::{PodContainer, host_network},
    },
    seam::{ContainerId, ContainerStatus, SandboxConfig, SandboxStatus},
    state::events::Level,
    storage::volumes::MountedVolumes,
    worker::PodWorkerContext,
};

/// A snapshot of the pod and its worker's state, taken when an operation starts.
#[derive(Clone)]
pub(crate) struct PodSnapshot {
    pub(crate) context: Arc<PodWorkerContext>,
    pub(crate) pod: Arc<Pod>,
    pub(crate) containers: Arc<Vec<PodContainer>>,
    pub(crate) sandbox: Option<SandboxStatus>,
    pub(crate) mounted: Arc<MountedVolumes>,
    /// The IDs of the running containers by name, used to resolve an ephemeral container's `targetContainerName`.
    pub(crate) running: Arc<Vec<(String, ContainerId)>>,
    /// The number of `RestartAllContainers` restarts so far, which new containers are annotated with; see
    /// [`crate::pod::restart_all`].
    pub(crate) round: u32,
    pub(crate) is_evicted: bool,
    /// The running containers of a suspended pod.
    pub(crate) interrupted: Vec<ContainerStatus>,
    /// During a resize, the pod with the resources that its running containers actually have.
    pub(crate) actuated_pod: Option<Arc<Pod>>,
}

impl PodSnapshot {
    pub(crate) async fn sandbox_config(&self, attempt: u32) -> Result<SandboxConfig> {
        let context = &self.context;
        let runtime_handler = self.runtime_handler(attempt).await?;

        let mut dns = dns::pod_dns(&self.pod, &context.config, &context.host_dns(&self.pod));
        for warning in dns::apply_limits(&mut dns).into_iter().filter(|_| self.sandbox.is_none()) {
            self.warn("DNSConfigForming", warning);
        }

        let mut config =
            sandbox_config(&self.pod, attempt, context.log_dir(), dns, &context.config.cluster_domain);
        if !runtime_handler.is_empty() {
            config.annotations.insert(names::RUNTIME_HANDLER.to_owned(), runtime_handler.clone());
        }
        config.linux.cgroup_parent = context.config.cgroup_path(&config.linux.cgroup_parent);
        config.linux.resources = context.container_manager.initial_pod_resources(&self.pod);

        config.linux.user_namespace = self.mounted.users;
        if has_user_namespace(&self.pod) && self.mounted.users.is_none() {
            return Err(Error::Unavailable {
                what: "user namespace",
                reason: "the pod has no UID/GID range yet".to_owned(),
            });
        }

        let root = context.config.root_dir.to_string_lossy().into_owned();
        config.annotations.insert(names::KUBELET_ROOT_DIR.to_owned(), root);
        Ok(SandboxConfig { runtime_handler, ..config })
    }

    /// Returns the runtime handler of the pod's RuntimeClass, or an empty string without one. A sandbox keeps
    /// the handler it was created with, so that its containers can restart after the RuntimeClass is deleted.
    async fn runtime_handler(&self, attempt: u32) -> Result<String> {
        let class = self.pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
        let Some(name) = class.filter(|name| !name.is_empty()) else { return Ok(String::new()) };
        let existing = self.sandbox.as_ref().filter(|sandbox| sandbox.attempt == attempt);
        if let Some(handler) = existing.and_then(|sandbox| sandbox.annotations.get(names::RUNTIME_HANDLER)) {
            return Ok(handler.clone());
        }
        let api: Api<RuntimeClass> = Api::all(self.context.client.clone());
        let found = api.get_opt(name).await?;
        found.map(|class| class.handler).ok_or_else(|| Error::not_found("runtimeclass.node.k8s.io", name))
    }

    pub(crate) fn container(&self, name: &str) -> Option<&PodContainer> {
        self.containers.iter().find(|c| c.name() == name)
    }

    /// Returns the pod's IPs: the sandbox's, or the node's for a `hostNetwork` pod.
    pub(crate) fn ips(&self) -> Vec<std::net::IpAddr> {
        match host_network(&self.pod) {
            true => self.context.status_context.node_ips.clone(),
            false => self.sandbox.as_ref().map(|s| s.ips.clone()).unwrap_or_default(),
        }
    }

    pub(crate) fn warn(&self, reason: &'static str, message: String) {
        self.context.events.pod(&self.pod, None, Level::Warning, reason, message);
    }
}
