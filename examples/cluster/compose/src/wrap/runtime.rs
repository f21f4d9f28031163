use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use kube_node::Result;
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerStats, ContainerStatus, ContainerUser,
    DuplexStream, ExecOutput, ExecRequest, ExecSession, FsUsage, ImageService, Isolation, NodeStats, Probe,
    Resources, Runtime, RuntimeEvent, RuntimeInfo, SandboxConfig, SandboxFilter, SandboxId, SandboxStatus,
};

wrapper! {
    /// A decorator for a [`Runtime`]. See [the module](super).
    ///
    /// ```
    /// # use kube_cluster_compose as kube_cluster;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), kube_cluster::Failure> {
    /// use kube_cluster::wrap::{RuntimeWrapper, WrapperAdapter, async_trait};
    /// use kube_node::runtime::fake::FakeRuntime;
    /// use kube_node::seam::{Runtime, RuntimeInfo};
    ///
    /// struct Branded(FakeRuntime);
    ///
    /// #[async_trait]
    /// impl RuntimeWrapper for Branded {
    ///     fn inner(&self) -> &dyn Runtime {
    ///         &self.0
    ///     }
    ///
    ///     async fn info(&self) -> kube_node::Result<RuntimeInfo> {
    ///         let mut info = self.0.info().await?;
    ///         info.name = "platform".into();
    ///         Ok(info)
    ///     }
    /// }
    ///
    /// let inner = FakeRuntime::new(kube_node::Clock::system(), vec!["10.1.0.0/24".parse()?]);
    /// let runtime = WrapperAdapter(Branded(inner));
    /// assert_eq!(runtime.info().await?.name, "platform");
    /// assert!(runtime.is_simulated());
    /// # Ok(())
    /// # }
    /// ```
    RuntimeWrapper: [Send + Sync] for Runtime
    async {
        fn info(&self) -> Result<RuntimeInfo>;
        fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId>;
        fn stop_sandbox(&self, id: &SandboxId) -> Result<()>;
        fn remove_sandbox(&self, id: &SandboxId) -> Result<()>;
        fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>>;
        fn create_container(&self, sandbox: &SandboxId, config: &ContainerConfig, sandbox_config: &SandboxConfig) -> Result<ContainerId>;
        fn start_container(&self, id: &ContainerId) -> Result<()>;
        fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()>;
        fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()>;
        fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()>;
        fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>>;
        fn inspect_sandbox(&self, id: &SandboxId) -> Result<Option<SandboxConfig>>;
        fn inspect_container(&self, id: &ContainerId) -> Result<Option<ContainerConfig>>;
        fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>>;
        fn remove_container(&self, id: &ContainerId) -> Result<()>;
        fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>>;
        fn reopen_log(&self, id: &ContainerId) -> Result<()>;
        fn checkpoint_container(&self, id: &ContainerId, location: &Path, timeout: Duration) -> Result<()>;
        fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession>;
        fn exec_sync(&self, id: &ContainerId, command: &[String], timeout: Duration) -> Result<ExecOutput>;
        fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession>;
        fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>>;
        fn probe(&self, id: &ContainerId, probe: &Probe) -> Option<Result<()>>;
        fn logs(&self, id: &ContainerId) -> Result<Vec<String>>;
        fn stats(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>>;
        fn cpu_and_memory(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>>;
        fn writable_layer(&self, id: &ContainerId) -> Result<Option<FsUsage>>;
        fn node_stats(&self) -> Result<Option<NodeStats>>;
        fn isolation(&self, handler: &str) -> Result<Isolation>;
        fn handlers(&self) -> Result<Vec<String>>;
        fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()>;
    }
    sync {
        fn events(&self) -> BoxStream<'static, RuntimeEvent>;
        fn images(&self) -> Arc<dyn ImageService>;
        fn knows_cdi(&self) -> bool;
        fn is_simulated(&self) -> bool;
    }
}
