//! The view of a pod that an operation works on.

use std::{net::IpAddr, sync::Arc};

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
    seam::{ContainerId, ContainerStatus, DnsConfig, SandboxConfig, SandboxStatus},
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
    /// The pod's sandbox, if it is ready.
    pub(crate) sandbox: Option<SandboxStatus>,
    pub(crate) mounted: Arc<MountedVolumes>,
    /// The name and ID of each running container.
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
    /// Builds the configuration of the pod's sandbox. The runtime also needs it to create each container.
    pub(crate) async fn sandbox_config(&self, attempt: u32) -> Result<SandboxConfig> {
        let context = &self.context;
        let runtime_handler = self.runtime_handler(attempt).await?;

        let dns = self.dns_config();
        let mut config =
            sandbox_config(&self.pod, attempt, context.log_dir(), dns, &context.config.cluster_domain);
        config.linux.cgroup_parent = context.config.cgroup_path(&config.linux.cgroup_parent);
        config.linux.resources = context.container_manager.initial_pod_resources(&self.pod);

        // The ID range of a user namespace is allocated when the pod's volumes are mounted.
        config.linux.user_namespace = self.mounted.users;
        if has_user_namespace(&self.pod) && self.mounted.users.is_none() {
            return Err(Error::Unavailable {
                what: "user namespace",
                reason: "the pod has no UID/GID range yet".to_owned(),
            });
        }

        if !runtime_handler.is_empty() {
            config.annotations.insert(names::RUNTIME_HANDLER.to_owned(), runtime_handler.clone());
        }
        // Orphan cleanup recognizes this kubelet's sandboxes in a shared runtime by its root directory.
        let root = context.config.root_dir.to_string_lossy().into_owned();
        config.annotations.insert(names::KUBELET_ROOT_DIR.to_owned(), root);
        Ok(SandboxConfig { runtime_handler, ..config })
    }

    pub(crate) fn container(&self, name: &str) -> Option<&PodContainer> {
        self.containers.iter().find(|container| container.name() == name)
    }

    /// Returns the ID of the container's running instance.
    pub(crate) fn running_id(&self, name: &str) -> Option<&ContainerId> {
        self.running.iter().find(|(running, _)| running == name).map(|(_, id)| id)
    }

    /// Returns the pod's IPs: the sandbox's, or the node's for a `hostNetwork` pod.
    pub(crate) fn ips(&self) -> Vec<IpAddr> {
        if host_network(&self.pod) {
            self.context.status_context.node_ips.clone()
        } else {
            self.sandbox.as_ref().map_or_default(|sandbox| sandbox.ips.clone())
        }
    }

    /// Records a Warning event for the pod.
    pub(crate) fn warn(&self, reason: &'static str, message: String) {
        self.context.events.pod(&self.pod, None, Level::Warning, reason, message);
    }

    /// Records an event for one of the pod's containers.
    pub(crate) fn container_event(&self, name: &str, level: Level, reason: &'static str, message: String) {
        self.context.events.pod(&self.pod, Some(name), level, reason, message);
    }

    /// Returns the pod's DNS configuration, within the limits of a `resolv.conf`.
    fn dns_config(&self) -> DnsConfig {
        let mut config = dns::pod_dns(&self.pod, &self.context.config, &self.context.host_dns(&self.pod));
        let warnings = dns::apply_limits(&mut config);

        // Warn only when the sandbox is created, and not again for each container.
        if self.sandbox.is_none() {
            for warning in warnings {
                self.warn("DNSConfigForming", warning);
            }
        }
        config
    }

    /// Returns the runtime handler of the pod's RuntimeClass, or an empty string without one.
    async fn runtime_handler(&self, attempt: u32) -> Result<String> {
        let class_name = self.pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
        let class_name = class_name.unwrap_or_default();
        if class_name.is_empty() {
            return Ok(String::new());
        }

        // A sandbox keeps the handler it was created with, so that its containers can restart after the
        // RuntimeClass is deleted.
        if let Some(sandbox) = &self.sandbox
            && sandbox.attempt == attempt
            && let Some(handler) = sandbox.annotations.get(names::RUNTIME_HANDLER)
        {
            return Ok(handler.clone());
        }

        let api: Api<RuntimeClass> = Api::all(self.context.client.clone());
        match api.get_opt(class_name).await? {
            Some(class) => Ok(class.handler),
            None => Err(Error::not_found("runtimeclass.node.k8s.io", class_name)),
        }
    }
}
