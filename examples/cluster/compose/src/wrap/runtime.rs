use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use kube_node::Result;
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerStats, ContainerStatus, ContainerUser,
    DuplexStream, ExecRequest, ExecSession, ImageService, NodeStats, Probe, ProbeOutcome, Resources, Runtime,
    RuntimeCapabilities, RuntimeEvent, RuntimeInfo, RuntimeMetrics, RuntimeResize, RuntimeStreams,
    SandboxConfig, SandboxFilter, SandboxId, SandboxStatus, StatsScope,
};

use super::WrapperAdapter;

/// Defines `RuntimeWrapper` with the async methods of several traits, and implements each for the adapter.
macro_rules! runtime_wrapper {
    (
        $(#[$doc:meta])*
        $(for $seam:ident { $(fn $name:ident(&self $(, $argument:ident: $type:ty)*) -> $output:ty;)* }
            $(and { $($other:item)* })?)*
    ) => {
        $(#[$doc])*
        #[async_trait]
        pub trait RuntimeWrapper: Send + Sync {
            /// Returns the wrapped runtime, to which all methods delegate by default.
            fn inner(&self) -> &dyn Runtime;

            $($(
                #[doc = concat!("See [`", stringify!($seam), "::", stringify!($name), "`].")]
                async fn $name(&self $(, $argument: $type)*) -> $output {
                    self.inner().$name($($argument),*).await
                }
            )*)*

            /// See [`Runtime::events`].
            fn events(&self) -> BoxStream<'static, RuntimeEvent> {
                self.inner().events()
            }

            /// See [`Runtime::images`].
            fn images(&self) -> Arc<dyn ImageService> {
                self.inner().images()
            }
        }

        $(
            // The lint catches a method that was added to the trait but not to the wrapper.
            #[warn(clippy::missing_trait_methods)]
            #[async_trait]
            impl<W: RuntimeWrapper> $seam for WrapperAdapter<W> {
                $(async fn $name(&self $(, $argument: $type)*) -> $output {
                    self.0.$name($($argument),*).await
                })*
                $($($other)*)?
            }
        )*
    };
}

runtime_wrapper! {
    /// A decorator for a [`Runtime`]. See [the module](super).
    ///
    /// It also has the methods of [`RuntimeStreams`], [`RuntimeResize`] and [`RuntimeMetrics`]. Every command, also
    /// a probe's, goes through `exec`, and every measurement through `stats`.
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
    /// assert!(runtime.capabilities("").await?.simulated);
    /// # Ok(())
    /// # }
    /// ```
    for Runtime {
        fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId>;
        fn stop_sandbox(&self, id: &SandboxId) -> Result<()>;
        fn remove_sandbox(&self, id: &SandboxId) -> Result<()>;
        fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>>;
        fn create_container(&self, sandbox: &SandboxId, config: &ContainerConfig, sandbox_config: &SandboxConfig) -> Result<ContainerId>;
        fn start_container(&self, id: &ContainerId) -> Result<()>;
        fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()>;
        fn remove_container(&self, id: &ContainerId) -> Result<()>;
        fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>>;
        fn info(&self) -> Result<RuntimeInfo>;
        fn capabilities(&self, handler: &str) -> Result<RuntimeCapabilities>;
        fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()>;
        fn probe(&self, id: &ContainerId, probe: &Probe) -> Option<ProbeOutcome>;
        fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>>;
        fn inspect_sandbox(&self, id: &SandboxId) -> Result<Option<SandboxConfig>>;
        fn inspect_container(&self, id: &ContainerId) -> Result<Option<ContainerConfig>>;
    } and {
        fn events(&self) -> BoxStream<'static, RuntimeEvent> { self.0.events() }
        fn images(&self) -> Arc<dyn ImageService> { self.0.images() }
        fn streams(&self) -> Option<&dyn RuntimeStreams> { Some(self) }
        fn resize(&self) -> Option<&dyn RuntimeResize> { Some(self) }
        fn metrics(&self) -> Option<&dyn RuntimeMetrics> { Some(self) }
    }
    for RuntimeStreams {
        fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession>;
        fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession>;
        fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>>;
        fn logs(&self, id: &ContainerId) -> Result<Vec<String>>;
        fn reopen_log(&self, id: &ContainerId) -> Result<()>;
        fn checkpoint_container(&self, id: &ContainerId, location: &Path, timeout: Duration) -> Result<()>;
    }
    for RuntimeResize {
        fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()>;
        fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()>;
        fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>>;
    }
    for RuntimeMetrics {
        fn stats(&self, filter: &ContainerFilter, scope: StatsScope) -> Result<Vec<ContainerStats>>;
        fn node_stats(&self) -> Result<Option<NodeStats>>;
    }
}
