//! A container runtime wrapper that adds containers which represent this process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use kube_cluster_compose::wrap::RuntimeWrapper;
use kube_cluster_programs::role_logs;
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerState, ContainerStatus, ContainerUser,
    DuplexStream, ExecRequest, ExecSession, ImageService, ProbeOutcome, Resources, Runtime, SandboxConfig,
    SandboxFilter, SandboxId, SandboxState, SandboxStatus,
};
use kube_node::{Error, Result};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::exec;
use super::images::PlaceholderImageService;

const SOURCE_ANNOTATION: &str = "kubernetes.io/config.source";
/// The source that the kubelet sets on static pods supplied by the embedding process, and strips from all other pods.
const PROCESS_SOURCE: &str = "process";

/// A runtime wrapper that handles in-process containers itself and delegates all others.
pub(crate) struct InProcessRuntime {
    inner: Arc<dyn Runtime>,
    /// The start time of this process.
    started_at: Timestamp,
    /// The environment variables for exec commands.
    environment: Vec<(String, String)>,
    state: Mutex<InProcessContainers>,
}

/// The sandboxes and containers that represent this process.
#[derive(Default)]
struct InProcessContainers {
    sandboxes: BTreeMap<SandboxId, SandboxStatus>,
    containers: BTreeMap<ContainerId, ContainerStatus>,
}

impl InProcessRuntime {
    pub(super) fn new(
        inner: Arc<dyn Runtime>,
        started_at: Timestamp,
        environment: Vec<(String, String)>,
    ) -> Self {
        Self { inner, started_at, environment, state: Mutex::default() }
    }

    fn is_sandbox(&self, id: &SandboxId) -> bool {
        self.state.lock().sandboxes.contains_key(id)
    }

    /// Returns the component name if `id` is an in-process container.
    fn component_name(&self, id: &ContainerId) -> Option<String> {
        self.state.lock().containers.get(id).map(|container| container.name.clone())
    }
}

/// Returns 64 hex digits, which log shippers expect in the name of a container's log.
fn container_id(sandbox: &SandboxId, attempt: u32) -> ContainerId {
    let name = format!("{}-{attempt}", sandbox.0);
    ContainerId(hex::encode(ring::digest::digest(&ring::digest::SHA256, name.as_bytes())))
}

/// Returns the error for an operation that an in-process container does not allow: it ends only when the
/// process exits.
fn in_process_conflict<T>() -> Result<T> {
    Err(Error::Conflict("it is a part of the program `cluster`, and ends with it".to_owned()))
}

#[async_trait]
impl RuntimeWrapper for InProcessRuntime {
    fn inner(&self) -> &dyn Runtime {
        &*self.inner
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        if config.annotations.get(SOURCE_ANNOTATION).map(String::as_str) != Some(PROCESS_SOURCE) {
            return self.inner.run_sandbox(config).await;
        }

        let id = SandboxId(format!("this-process-{}-{}", config.pod.uid, config.attempt));
        let status = SandboxStatus {
            id: id.clone(),
            pod: config.pod.clone(),
            attempt: config.attempt,
            state: SandboxState::Ready,
            created_at: self.started_at,
            ips: Vec::new(),
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
        };

        self.state.lock().sandboxes.insert(id.clone(), status);
        Ok(id)
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        if self.is_sandbox(id) { in_process_conflict() } else { self.inner.stop_sandbox(id).await }
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        if self.is_sandbox(id) { in_process_conflict() } else { self.inner.remove_sandbox(id).await }
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let mut all = self.inner.sandboxes(filter).await?;
        all.extend(self.state.lock().sandboxes.values().filter(|status| filter.matches(status)).cloned());
        Ok(all)
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId> {
        if !self.is_sandbox(sandbox) {
            return self.inner.create_container(sandbox, config, sandbox_config).await;
        }

        let id = container_id(sandbox, config.attempt);
        let log_path = sandbox_config.log_dir.join(&config.log_path);
        role_logs::open(&config.name, &log_path)
            .map_err(Error::io(format!("write {}", log_path.display())))?;

        let status = ContainerStatus {
            id: id.clone(),
            sandbox: sandbox.clone(),
            name: config.name.clone(),
            attempt: config.attempt,
            state: ContainerState::Created,
            created_at: self.started_at,
            image: config.user_image.clone(),
            image_ref: config.image.clone(),
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
            log_path,
            ..ContainerStatus::default()
        };

        self.state.lock().containers.insert(id.clone(), status);
        Ok(id)
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        if let Some(container) = self.state.lock().containers.get_mut(id) {
            // The container has been running since the process started.
            container.state = ContainerState::Running;
            container.started_at = Some(self.started_at);
            return Ok(());
        }
        self.inner.start_container(id).await
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()> {
        if self.component_name(id).is_some() {
            in_process_conflict()
        } else {
            self.inner.stop_container(id, grace, signal).await
        }
    }

    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        if self.component_name(id).is_some() {
            in_process_conflict()
        } else {
            self.inner.update_container(id, resources).await
        }
    }

    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        if self.is_sandbox(id) {
            in_process_conflict()
        } else {
            self.inner.update_sandbox(id, resources).await
        }
    }

    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        if self.component_name(id).is_some() { Ok(None) } else { self.inner.container_resources(id).await }
    }

    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
        if self.component_name(id).is_some() { Ok(None) } else { self.inner.container_user(id).await }
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        if self.component_name(id).is_some() {
            in_process_conflict()
        } else {
            self.inner.remove_container(id).await
        }
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let mut all = self.inner.containers(filter).await?;
        all.extend(self.state.lock().containers.values().filter(|status| filter.matches(status)).cloned());
        Ok(all)
    }

    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        match self.component_name(id) {
            Some(role) => role_logs::reopen(&role).map_err(Error::io(format!("the log of {role}"))),
            None => self.inner.reopen_log(id).await,
        }
    }

    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        match self.component_name(id) {
            Some(_) => exec::run(&request, &self.environment),
            None => self.inner.exec(id, request).await,
        }
    }

    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        match self.component_name(id) {
            Some(_) => Err(Error::Unsupported("attaching to a part of the program `cluster`")),
            None => self.inner.attach(id, request).await,
        }
    }

    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        if !self.is_sandbox(sandbox) {
            return self.inner.port_forward(sandbox, port).await;
        }
        let stream = TcpStream::connect(("127.0.0.1", port)).await;
        Ok(Box::new(stream.map_err(Error::io(format!("connect to port {port}")))?))
    }

    async fn probe(&self, id: &ContainerId, probe: &kube_node::seam::Probe) -> Option<ProbeOutcome> {
        if self.component_name(id).is_some() { None } else { self.inner.probe(id, probe).await }
    }

    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(PlaceholderImageService(self.inner.images()))
    }
}

#[cfg(test)]
mod tests {
    use kube_node::Clock;
    use kube_node::runtime::fake::FakeRuntime;
    use kube_node::seam::PodRef;

    use super::*;

    fn config(source: &str, log_dir: &std::path::Path) -> SandboxConfig {
        let pod = PodRef { uid: source.to_owned(), ..PodRef::default() };
        let annotations = [(SOURCE_ANNOTATION.to_owned(), source.to_owned())].into();
        SandboxConfig { pod, annotations, log_dir: log_dir.to_owned(), ..SandboxConfig::default() }
    }

    #[tokio::test]
    async fn in_process_container_starts_with_process_and_cannot_be_stopped() {
        let dir = tempfile::tempdir().expect("a folder");
        let started_at = Timestamp::from_second(7).expect("a time");
        let inner = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
        let hosting = kube_cluster_compose::wrap::WrapperAdapter(InProcessRuntime::new(
            inner.clone(),
            started_at,
            Vec::new(),
        ));
        let mut ids = Vec::new();
        for source in ["process", "file"] {
            let sandbox_config = config(source, dir.path());
            let sandbox = hosting.run_sandbox(&sandbox_config).await.expect("a sandbox");
            let config =
                ContainerConfig { name: "etcd".into(), log_path: "0.log".into(), ..Default::default() };
            let id = hosting.create_container(&sandbox, &config, &sandbox_config).await.expect("a container");
            hosting.start_container(&id).await.expect("started");
            ids.push(id);
        }
        let all = hosting.containers(&ContainerFilter::default()).await.expect("containers");
        assert_eq!(
            (all.len(), inner.containers(&ContainerFilter::default()).await.expect("one").len()),
            (2, 1)
        );
        let own = hosting.containers(&ContainerFilter::by_id(ids[0].clone())).await.expect("one").remove(0);
        assert_eq!((own.state, own.started_at), (ContainerState::Running, Some(started_at)));
        assert!(own.log_path.exists(), "its log");
        assert_eq!(hex::decode(&own.id.0).map(|id| id.len()), Ok(32));
        assert!(hosting.stop_container(&ids[0], Duration::ZERO, None).await.is_err());
        hosting.stop_container(&ids[1], Duration::ZERO, None).await.expect("another's ends");
    }
}
