//! A runtime in front of another one, with containers that are this process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use kube_cluster_compose::wrap::RuntimeWrapper;
use kube_cluster_programs::role_logs;
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerState, ContainerStatus, ContainerUser,
    DuplexStream, ExecOutput, ExecRequest, ExecSession, FsUsage, ImageService, Resources, Runtime,
    SandboxConfig, SandboxFilter, SandboxId, SandboxState, SandboxStatus,
};
use kube_node::{Error, Result};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::exec;
use super::images::Images;

/// What the kubelet notes on pods that the program around it describes, and takes away from all others.
const SOURCE: (&str, &str) = ("kubernetes.io/config.source", "process");

/// See the module.
pub(crate) struct InProcessRuntime {
    inner: Arc<dyn Runtime>,
    /// Since when this process runs.
    began: Timestamp,
    /// What commands find in their environment.
    environment: Vec<(String, String)>,
    own: Mutex<Own>,
}

/// Sandboxes and containers that are this process.
#[derive(Default)]
struct Own {
    sandboxes: BTreeMap<SandboxId, SandboxStatus>,
    containers: BTreeMap<ContainerId, ContainerStatus>,
}

impl InProcessRuntime {
    pub(super) fn new(inner: Arc<dyn Runtime>, began: Timestamp, environment: Vec<(String, String)>) -> Self {
        Self { inner, began, environment, own: Mutex::default() }
    }

    fn is_sandbox(&self, id: &SandboxId) -> bool {
        self.own.lock().sandboxes.contains_key(id)
    }

    /// The role that a container is, if it is one.
    fn role(&self, id: &ContainerId) -> Option<String> {
        self.own.lock().containers.get(id).map(|container| container.name.clone())
    }
}

/// Only the end of the process ends what is this process.
fn keeps<T>() -> Result<T> {
    Err(Error::Conflict("it is a part of the program `cluster`, and ends with it".to_owned()))
}

#[async_trait]
impl RuntimeWrapper for InProcessRuntime {
    fn inner(&self) -> &dyn Runtime {
        &*self.inner
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        if config.annotations.get(SOURCE.0).map(String::as_str) != Some(SOURCE.1) {
            return self.inner.run_sandbox(config).await;
        }
        let id = SandboxId(format!("this-process-{}-{}", config.pod.uid, config.attempt));
        let status = SandboxStatus {
            id: id.clone(),
            pod: config.pod.clone(),
            attempt: config.attempt,
            state: SandboxState::Ready,
            created_at: self.began,
            ips: Vec::new(),
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
        };
        self.own.lock().sandboxes.insert(id.clone(), status);
        Ok(id)
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        if self.is_sandbox(id) { keeps() } else { self.inner.stop_sandbox(id).await }
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        if self.is_sandbox(id) { keeps() } else { self.inner.remove_sandbox(id).await }
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let mut all = self.inner.sandboxes(filter).await?;
        all.extend(self.own.lock().sandboxes.values().filter(|status| filter.matches(status)).cloned());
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
        let id = ContainerId(format!("{}-{}", sandbox.0, config.attempt));
        let log_path = sandbox_config.log_dir.join(&config.log_path);
        role_logs::open(&config.name, &log_path)
            .map_err(Error::io(format!("write {}", log_path.display())))?;
        let status = ContainerStatus {
            id: id.clone(),
            sandbox: sandbox.clone(),
            name: config.name.clone(),
            attempt: config.attempt,
            state: ContainerState::Created,
            created_at: self.began,
            image: config.user_image.clone(),
            image_ref: config.image.clone(),
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
            log_path,
            ..ContainerStatus::default()
        };
        self.own.lock().containers.insert(id.clone(), status);
        Ok(id)
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        if let Some(container) = self.own.lock().containers.get_mut(id) {
            // It has been running all the time.
            (container.state, container.started_at) = (ContainerState::Running, Some(self.began));
            return Ok(());
        }
        self.inner.start_container(id).await
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()> {
        if self.role(id).is_some() { keeps() } else { self.inner.stop_container(id, grace, signal).await }
    }

    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        if self.role(id).is_some() { keeps() } else { self.inner.update_container(id, resources).await }
    }

    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        if self.is_sandbox(id) { keeps() } else { self.inner.update_sandbox(id, resources).await }
    }

    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        if self.role(id).is_some() { Ok(None) } else { self.inner.container_resources(id).await }
    }

    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
        if self.role(id).is_some() { Ok(None) } else { self.inner.container_user(id).await }
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        if self.role(id).is_some() { keeps() } else { self.inner.remove_container(id).await }
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let mut all = self.inner.containers(filter).await?;
        all.extend(self.own.lock().containers.values().filter(|status| filter.matches(status)).cloned());
        Ok(all)
    }

    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        match self.role(id) {
            Some(role) => role_logs::reopen(&role).map_err(Error::io(format!("the log of {role}"))),
            None => self.inner.reopen_log(id).await,
        }
    }

    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        match self.role(id) {
            Some(_) => exec::run(&request, &self.environment),
            None => self.inner.exec(id, request).await,
        }
    }

    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        match self.role(id) {
            Some(_) => keeps(),
            None => self.inner.exec_sync(id, command, timeout).await,
        }
    }

    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        match self.role(id) {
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

    async fn probe(&self, id: &ContainerId, probe: &kube_node::seam::Probe) -> Option<Result<()>> {
        if self.role(id).is_some() { None } else { self.inner.probe(id, probe).await }
    }

    async fn writable_layer(&self, id: &ContainerId) -> Result<Option<FsUsage>> {
        if self.role(id).is_some() { Ok(None) } else { self.inner.writable_layer(id).await }
    }

    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(Images(self.inner.images()))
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
        let annotations = [(SOURCE.0.to_owned(), source.to_owned())].into();
        SandboxConfig { pod, annotations, log_dir: log_dir.to_owned(), ..SandboxConfig::default() }
    }

    #[tokio::test]
    async fn what_is_this_process_runs_since_it_does_and_is_not_ended() {
        let folder = tempfile::tempdir().expect("a folder");
        let began = Timestamp::from_second(7).expect("a time");
        let inner = Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
        let hosting =
            kube_cluster_compose::wrap::Wrapped(InProcessRuntime::new(inner.clone(), began, Vec::new()));
        let mut ids = Vec::new();
        for source in ["process", "file"] {
            let sandbox_config = config(source, folder.path());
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
        assert_eq!((own.state, own.started_at), (ContainerState::Running, Some(began)));
        assert!(own.log_path.exists(), "its log");
        assert!(hosting.stop_container(&ids[0], Duration::ZERO, None).await.is_err());
        hosting.stop_container(&ids[1], Duration::ZERO, None).await.expect("another's ends");
    }
}
