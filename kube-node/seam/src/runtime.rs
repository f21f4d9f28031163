//! The container runtime seam.

use std::{sync::Arc, time::Duration};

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
/// The general rules are in [the module's documentation](super). What a runtime keeps outlives the kubelet: after the kubelet's process was killed, a new
/// instance over the same state lists the same sandboxes and containers, still running, with labels, attempts, times and exit codes.
#[async_trait]
pub trait Runtime: Send + Sync {
    /// Who this is and whether it can work. Called every few seconds: must be cheap. An error means not ready. Default: `custom`, ready.
    async fn info(&self) -> Result<RuntimeInfo> {
        let name = "custom".to_owned();
        Ok(RuntimeInfo { name, ready: true, network_ready: true, ..RuntimeInfo::default() })
    }

    /// Makes and starts a sandbox with its network; when this returns, it is ready and has its addresses. On an error nothing is left that `sandboxes`
    /// would not list. Two calls make two sandboxes; for one pod and attempt the second may be `Conflict` instead until the first was removed.
    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId>;

    /// Kills what runs in it and gives back the network. The sandbox stays listed as not ready. Idempotent.
    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// Stops it when necessary and removes it with its containers. Logs stay. Idempotent.
    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// The sandboxes that match, in no particular order.
    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>>;

    /// Makes a container in a ready sandbox (else `Conflict`; `NotFound` when there is none). `sandbox_config` is the one the sandbox was made with. Two calls
    /// with one name and attempt: the second is `Conflict` unless the first was removed.
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId>;

    /// Starts a created container (else `Conflict`). When this returns the process has been executed; a command that cannot be executed is `Failed` and leaves the
    /// container exited with `StartError`. The default does nothing, for a runtime whose `create_container` starts the container.
    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let _ = id;
        Ok(())
    }

    /// Sends the stop signal (`signal`, e.g. `SIGTERM`, else the image's, else SIGTERM), waits up to `grace`, then SIGKILL. Returns when the process has ended; 0 kills at once.
    /// A second call with a shorter grace shortens it. Runtimes behind a protocol without a signal use the image's. Idempotent.
    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()>;

    /// Gives a running container (else `Conflict`; one that was not started yet may be taken, too) other resources; what is `None` or empty stays as it is. When this returns, they hold. `Failed` says
    /// why the machine refuses them; then the old ones hold, or some of the new. A runtime that cannot do that keeps the default, and its containers
    /// keep what they were started with.
    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        let _ = (id, resources);
        Err(Error::Unsupported("in-place resize of a running container"))
    }

    /// The same for what all containers of a sandbox have together ([`SandboxLinux::resources`](super::SandboxLinux::resources)). Runtimes that do not
    /// limit that keep the default.
    async fn update_sandbox(&self, id: &SandboxId, resources: &Resources) -> Result<()> {
        let _ = (id, resources);
        Ok(())
    }

    /// The resources that a container has: those it was made with, as far as it was not given others. `None`, the default, is for runtimes that do not
    /// say.
    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        let _ = id;
        Ok(None)
    }

    /// The configuration that a sandbox was made with, for `PodSandboxStatus` of a CRI server. `None`, the default, is for runtimes that do
    /// not keep it.
    async fn inspect_sandbox(&self, id: &SandboxId) -> Result<Option<SandboxConfig>> {
        let _ = id;
        Ok(None)
    }

    /// The configuration that a container was made with, for `ContainerStatus` of a CRI server: a stock kubelet finds the termination
    /// message by its mounts. `None`, the default, is for runtimes that do not keep it.
    async fn inspect_container(&self, id: &ContainerId) -> Result<Option<ContainerConfig>> {
        let _ = id;
        Ok(None)
    }

    /// The user and groups of a container's first process. `None`, the default, is for runtimes that do not say.
    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
        let _ = id;
        Ok(None)
    }

    /// Kills it when necessary and removes it; the log file stays. Idempotent.
    async fn remove_container(&self, id: &ContainerId) -> Result<()>;

    /// The containers that match, in no particular order.
    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>>;

    /// Opens the log file again after it was renamed. Default: `Unsupported`.
    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        let _ = id;
        Err(Error::Unsupported("log rotation"))
    }

    /// Runs a command in a running container with streams (else `Conflict`). Default: `Unsupported`.
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let _ = (id, request);
        Err(Error::Unsupported("exec"))
    }

    /// Runs a command to its end with bounded output ([`ExecOutput::LIMIT`]); after `timeout` it is killed: `Deadline`. Default: by `exec`.
    async fn exec_sync(&self, id: &ContainerId, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        let request =
            ExecRequest { command: command.to_vec(), stdout: true, stderr: true, ..ExecRequest::default() };
        let output = async { defaults::output(self.exec(id, request).await?).await };
        let late = |_| Error::Deadline(format!("command {command:?} in container {id}"));
        tokio::time::timeout(timeout, output).await.map_err(late)?
    }

    /// Connects to the streams of the container's own process. Its exit future resolves when the container exits. Default: `Unsupported`.
    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let _ = (id, request);
        Err(Error::Unsupported("attach"))
    }

    /// Connects to a TCP port on the loopback of the sandbox's network. Default: `Unsupported`.
    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        let _ = (sandbox, port);
        Err(Error::Unsupported("port-forward"))
    }

    /// Answers an HTTP, TCP or gRPC probe or an HTTP lifecycle hook in place of the container; the error's text is the reason of the
    /// failure. With `None`, the default, the kubelet dials the pod's IP.
    async fn probe(&self, id: &ContainerId, probe: &Probe) -> Option<Result<()>> {
        let _ = (id, probe);
        None
    }

    /// The log of a container without a [`log_path`](ContainerStatus::log_path), as lines in the CRI log format. Default: `Unsupported`.
    async fn logs(&self, id: &ContainerId) -> Result<Vec<String>> {
        let _ = id;
        Err(Error::Unsupported("a log without a file"))
    }

    /// What happens from this call on. Every subscriber gets every event or [`Lagged`](super::RuntimeEventKind::Lagged); the stream does not end while the runtime lives.
    /// The default is `Lagged` once a second: the kubelet relists that often, and `kubectl logs -f` ends then.
    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        defaults::relists()
    }

    /// What the matching running containers use. Default: no metrics.
    async fn stats(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>> {
        let _ = filter;
        Ok(Vec::new())
    }

    /// The same where only CPU time and memory matter: asked several times a minute. A runtime that has to count files for the rest leaves that out
    /// here.
    async fn cpu_and_memory(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStats>> {
        self.stats(filter).await
    }

    /// The bytes and inodes of a container's writable layer, to rank pods when inodes run out. `None`, the default, is for runtimes that do not
    /// say.
    async fn writable_layer(&self, id: &ContainerId) -> Result<Option<FsUsage>> {
        let _ = id;
        Ok(None)
    }

    /// What the whole node uses, from a runtime whose containers run on another machine than the kubelet or on none. The default answer is nothing:
    /// the kubelet's own machine is looked at.
    async fn node_stats(&self) -> Result<Option<NodeStats>> {
        Ok(None)
    }

    /// The image service. By default every image is present, and `create_container` gets its name as the pod writes it.
    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(defaults::AllPresent)
    }

    /// Which isolation pods run by a RuntimeClass' handler get when they ask for it; the empty name is the default handler. Asked before a pod's sandbox
    /// is made: a pod that asks for more is not run, and its events say why. The default answer is none, so that a runtime that has not heard of a
    /// restriction never runs a pod without it.
    async fn isolation(&self, handler: &str) -> Result<Isolation> {
        let _ = handler;
        Ok(Isolation::default())
    }

    /// The names of the runtime's handlers, which the node's status lists with their features. By default only the empty one, of the default handler.
    async fn handlers(&self) -> Result<Vec<String>> {
        Ok(vec![String::new()])
    }

    /// Whether containers get their [`cdi_devices`](ContainerConfig::cdi_devices); a name that nothing is known of fails the container then. By default they
    /// do not, and the kubelet makes no container that should have some: it would run without them.
    fn knows_cdi(&self) -> bool {
        false
    }

    /// Tells the node's pod address ranges (`spec.podCIDRs`), at start and whenever they change. Runtimes that have no use for them keep the default.
    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        let _ = cidrs;
        Ok(())
    }
}

/// Who a runtime is and how it is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuntimeInfo {
    /// Name, also the scheme of container ids in the API: `containerd`, `embedded`, ...
    pub name: String,
    /// Version.
    pub version: String,
    /// Whether containers can be made.
    pub ready: bool,
    /// Whether pods can get a network.
    pub network_ready: bool,
    /// One word for what is not ready, e.g. `NetworkPluginNotReady`; empty when all is well.
    pub reason: String,
    /// One sentence for what is not ready.
    pub message: String,
}
