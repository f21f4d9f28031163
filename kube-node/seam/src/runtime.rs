//! The container runtime interface.

use std::{path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::stream::BoxStream;

use super::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerStats, ContainerStatus, ContainerUser,
    DuplexStream, ExecOutput, ExecRequest, ExecSession, FsUsage, ImageService, Isolation, NodeStats,
    Resources, RuntimeEvent, SandboxConfig, SandboxFilter, SandboxId, SandboxStatus,
};
use crate::{Error, Probe, Result, defaults};

/// Runs sandboxes and containers, with the semantics of CRI v1's `RuntimeService`.
///
/// Eight methods are required: four for sandboxes and four for containers. The others have defaults.
///
/// The general rules are in [the module's documentation](super). A runtime's state outlives the kubelet:
/// after the kubelet process is killed, a new instance with the same state lists the same sandboxes and
/// containers, still running, with their labels, attempts, timestamps and exit codes.
///
/// # Example
/// The sandbox methods of an in-memory runtime. The repository's example `custom_runtime` is a complete runtime
/// that passes the contract suite.
///
/// ```
/// use kube_node_seam::*;
/// # use std::{collections::BTreeMap, time::Duration};
/// # use tokio::sync::Mutex;
///
/// #[derive(Default)]
/// struct MemoryRuntime(Mutex<BTreeMap<SandboxId, SandboxStatus>>);
///
/// #[async_trait]
/// impl Runtime for MemoryRuntime {
///     async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
///         let id = SandboxId(format!("{}-{}", config.pod.uid, config.attempt));
///         let mut sandboxes = self.0.lock().await;
///         if sandboxes.contains_key(&id) {
///             return Err(Error::Conflict(format!("sandbox {id} exists")));
///         }
///
///         let status = SandboxStatus {
///             id: id.clone(),
///             pod: config.pod.clone(),
///             attempt: config.attempt,
///             state: SandboxState::Ready,
///             created_at: jiff::Timestamp::now(),
///             ips: Vec::new(),
///             labels: config.labels.clone(),
///             annotations: config.annotations.clone(),
///         };
///         sandboxes.insert(id.clone(), status);
///         Ok(id)
///     }
///
///     async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
///         if let Some(sandbox) = self.0.lock().await.get_mut(id) {
///             sandbox.state = SandboxState::NotReady;
///         }
///         Ok(())
///     }
///
///     async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
///         self.0.lock().await.remove(id);
///         Ok(())
///     }
///
///     async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
///         Ok(self.0.lock().await.values().filter(|status| filter.matches(status)).cloned().collect())
///     }
///
///     // The four container methods follow the same pattern.
/// #   async fn create_container(&self, _: &SandboxId, _: &ContainerConfig, _: &SandboxConfig)
/// #       -> Result<ContainerId> { Err(Error::Unsupported("a container")) }
/// #   async fn stop_container(&self, _: &ContainerId, _: Duration, _: Option<&str>) -> Result<()> { Ok(()) }
/// #   async fn remove_container(&self, _: &ContainerId) -> Result<()> { Ok(()) }
/// #   async fn containers(&self, _: &ContainerFilter) -> Result<Vec<ContainerStatus>> { Ok(Vec::new()) }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let runtime = MemoryRuntime::default();
/// let id = runtime.run_sandbox(&SandboxConfig::default()).await?;
/// runtime.stop_sandbox(&id).await?;
/// assert_eq!(runtime.sandboxes(&SandboxFilter::default()).await?[0].state, SandboxState::NotReady);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Runtime: Send + Sync {
    /// Returns the runtime's name, version and readiness. Called every few seconds, so it must be cheap. An
    /// error means not ready. The default reports a ready runtime named `custom`.
    async fn info(&self) -> Result<RuntimeInfo> {
        let name = "custom".to_owned();
        Ok(RuntimeInfo { name, ready: true, network_ready: true, ..RuntimeInfo::default() })
    }

    /// Creates and starts a sandbox with its network. On success, the sandbox is ready and has its IP
    /// addresses. On error, nothing is left behind that `sandboxes` would not list. Two calls create two
    /// sandboxes, but a second call for the same pod and attempt may fail with `Conflict` until the first
    /// sandbox is removed.
    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId>;

    /// Kills the sandbox's processes and releases its network. The sandbox stays listed as not ready. Idempotent.
    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// Stops the sandbox if necessary and removes it with its containers. Log files are kept. Idempotent.
    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// Lists the sandboxes that match the filter, in no particular order.
    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>>;

    /// Creates a container in a ready sandbox. Fails with `Conflict` if the sandbox is not ready, and with
    /// `NotFound` if it does not exist. `sandbox_config` is the configuration that the sandbox was created
    /// with. A second call with the same name and attempt fails with `Conflict` unless the first container
    /// was removed.
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId>;

    /// Starts a created container; fails with `Conflict` in any other state. On success, the process has been
    /// executed. A command that cannot be executed returns `Failed` and leaves the container exited with
    /// `StartError`. The default does nothing, for runtimes whose `create_container` starts the container.
    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let _ = id;
        Ok(())
    }

    /// Sends the stop signal (`signal`, e.g. `SIGTERM`, else the image's, else SIGTERM), waits up to `grace`,
    /// then sends SIGKILL. Returns once the process has exited; a zero grace period kills immediately. A
    /// second call can shorten the grace period. Runtimes whose protocol has no signal parameter use the
    /// image's stop signal. Idempotent.
    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()>;

    /// Updates the resources of a running container in place; `None` or empty fields stay unchanged. Other
    /// states fail with `Conflict`, but a container that has not started yet may be accepted. On success, the
    /// new limits are in effect. `Failed` explains why the host rejected them; the old limits then remain,
    /// possibly with some of the new ones. Runtimes without in-place resize keep the default, and their
    /// containers keep their initial resources.
    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        let _ = (id, resources);
        Err(Error::Unsupported("in-place resize of a running container"))
    }

    /// Updates the pod-level resources of a sandbox
    /// ([`SandboxLinux::resources`](super::SandboxLinux::resources)), as `update_container` does for a
    /// container. Runtimes without pod-level limits keep the default.
    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        let _ = (id, resources);
        Ok(())
    }

    /// Returns a container's current resources: the initial ones, with any updates applied. The default,
    /// `None`, is for runtimes that do not report them.
    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        let _ = id;
        Ok(None)
    }

    /// Returns the configuration that a sandbox was created with, for a CRI server's `PodSandboxStatus`. The
    /// default, `None`, is for runtimes that do not store it.
    async fn inspect_sandbox(&self, id: &SandboxId) -> Result<Option<SandboxConfig>> {
        let _ = id;
        Ok(None)
    }

    /// Returns the configuration that a container was created with, for a CRI server's `ContainerStatus`: the
    /// upstream kubelet locates the termination message through the mounts. The default, `None`, is for
    /// runtimes that do not store it.
    async fn inspect_container(&self, id: &ContainerId) -> Result<Option<ContainerConfig>> {
        let _ = id;
        Ok(None)
    }

    /// Returns the user and groups of a container's initial process. The default, `None`, is for runtimes
    /// that do not report them.
    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
        let _ = id;
        Ok(None)
    }

    /// Kills the container if necessary and removes it. The log file is kept. Idempotent.
    async fn remove_container(&self, id: &ContainerId) -> Result<()>;

    /// Lists the containers that match the filter, in no particular order.
    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>>;

    /// Reopens a container's log file after it was renamed for rotation. Default: `Unsupported`.
    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        let _ = id;
        Err(Error::Unsupported("log rotation"))
    }

    /// Writes a checkpoint of a running container to the tar archive `location`, and leaves the container running.
    /// A zero `timeout` stands for the runtime's own. Default: `Unsupported`.
    async fn checkpoint_container(&self, id: &ContainerId, location: &Path, timeout: Duration) -> Result<()> {
        let _ = (id, location, timeout);
        Err(Error::Unsupported("checkpointing a container with this runtime"))
    }

    /// Runs a command with streaming I/O in a container; fails with `Conflict` if the container is not
    /// running. Default: `Unsupported`.
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let _ = (id, request);
        Err(Error::Unsupported("exec"))
    }

    /// Runs a command to completion and captures up to [`ExecOutput::LIMIT`] bytes of each output. After
    /// `timeout`, kills the command and fails with `Deadline`. The default is implemented with `exec`.
    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        let request =
            ExecRequest { command: command.to_vec(), stdout: true, stderr: true, ..ExecRequest::default() };
        let output = async { defaults::collect_output(self.exec(id, request).await?).await };
        let deadline_error = |_| Error::Deadline(format!("command {command:?} in container {id}"));
        tokio::time::timeout(timeout, output).await.map_err(deadline_error)?
    }

    /// Attaches to the streams of the container's main process. The session's exit future resolves when the
    /// container exits. Default: `Unsupported`.
    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let _ = (id, request);
        Err(Error::Unsupported("attach"))
    }

    /// Connects to a TCP port on the sandbox's loopback interface. Default: `Unsupported`.
    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        let _ = (sandbox, port);
        Err(Error::Unsupported("port-forward"))
    }

    /// Handles an HTTP, TCP or gRPC probe or an HTTP lifecycle hook on behalf of the container; the error
    /// message is the failure reason. The default returns `None`, and the kubelet then connects to the pod IP
    /// itself.
    async fn probe(&self, id: &ContainerId, probe: &Probe) -> Option<Result<()>> {
        let _ = (id, probe);
        None
    }

    /// Returns the log of a container without a [`log_path`](ContainerStatus::log_path), as lines in the CRI
    /// log format. Default: `Unsupported`.
    async fn logs(&self, id: &ContainerId) -> Result<Vec<String>> {
        let _ = id;
        Err(Error::Unsupported("a log without a file"))
    }

    /// Subscribes to runtime events that occur after this call. Every subscriber receives every event or
    /// [`Lagged`](super::RuntimeEventKind::Lagged), and the stream does not end while the runtime exists. The
    /// default emits `Lagged` once per second, which makes the kubelet relist and ends `kubectl logs -f`.
    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        defaults::relist_events()
    }

    /// Returns the resource usage of the running containers that match the filter. Default: no metrics.
    async fn stats(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>> {
        let _ = filter;
        Ok(Vec::new())
    }

    /// Like `stats`, but only CPU time and memory are needed. Called several times per minute, so a runtime
    /// should skip stats that require scanning files.
    async fn cpu_and_memory(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>> {
        self.stats(filter).await
    }

    /// Returns the bytes and inodes used by a container's writable layer, to rank pods for eviction when
    /// inodes run out. The default, `None`, is for runtimes that do not report them.
    async fn writable_layer(&self, id: &ContainerId) -> Result<Option<FsUsage>> {
        let _ = id;
        Ok(None)
    }

    /// Returns the node's resource usage, for runtimes whose containers run on a different host than the
    /// kubelet, or on no host. With the default, `None`, the kubelet measures its own host.
    async fn node_stats(&self) -> Result<Option<NodeStats>> {
        Ok(None)
    }

    /// Returns the image service. By default every image is reported as present, and `create_container`
    /// receives the image name from the pod spec.
    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(defaults::NoopImageService)
    }

    /// Returns the isolation features of a RuntimeClass handler; the empty name is the default handler.
    /// Called before a pod's sandbox is created: a pod that requires an unsupported feature is not run, and
    /// its Events explain why. The default supports nothing, so that a runtime unaware of a restriction never
    /// runs a pod without it.
    async fn isolation(&self, handler: &str) -> Result<Isolation> {
        let _ = handler;
        Ok(Isolation::default())
    }

    /// Returns the names of the runtime handlers, which the Node status lists with their features. The
    /// default is only the empty name, which is the default handler.
    async fn handlers(&self) -> Result<Vec<String>> {
        Ok(vec![String::new()])
    }

    /// Returns whether the runtime injects [`cdi_devices`](ContainerConfig::cdi_devices); if so, an unknown
    /// device name fails the container. The default is `false`: the kubelet then does not create containers
    /// that need CDI devices, because they would run without them.
    fn knows_cdi(&self) -> bool {
        false
    }

    /// Returns whether containers are only simulated, so that they need no files, volumes or routes on the host.
    /// The answer never changes, and a decorator forwards it. Default: `false`.
    fn is_simulated(&self) -> bool {
        false
    }

    /// Sets the node's pod CIDRs (`spec.podCIDRs`), at startup and whenever they change. Runtimes that do not
    /// need them keep the default.
    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        let _ = cidrs;
        Ok(())
    }
}

/// The name, version and readiness of a container runtime.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuntimeInfo {
    /// The runtime name, also used as the scheme of container IDs in the API: `containerd`, `embedded`, ...
    pub name: String,
    /// The runtime version.
    pub version: String,
    /// Whether the runtime is ready to create containers.
    pub ready: bool,
    /// Whether the pod network is ready.
    pub network_ready: bool,
    /// A one-word reason for not being ready, e.g. `NetworkPluginNotReady`; empty when ready.
    pub reason: String,
    /// A human-readable message that explains why the runtime is not ready.
    pub message: String,
}
