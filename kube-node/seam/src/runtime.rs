//! The container runtime interface.

mod metrics;
mod resize;
mod streams;

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::stream::BoxStream;

use crate::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerStatus, ContainerUser, ImageService, Probe,
    ProbeOutcome, Result, RuntimeCapabilities, RuntimeEvent, SandboxConfig, SandboxFilter, SandboxId,
    SandboxStatus, defaults,
};

pub use metrics::{ContainerStats, NodeStats, RuntimeMetrics, StatsScope};
pub use resize::RuntimeResize;
pub use streams::RuntimeStreams;

/// Runs sandboxes and containers, with the semantics of CRI v1's `RuntimeService`. A sandbox is what the
/// containers of one pod share: above all, its IP addresses.
///
/// # What to implement
/// | for | implement |
/// |---|---|
/// | running pods | the eight required methods, and [`start_container`](Self::start_container) |
/// | a name in `kubectl get nodes -o wide` | [`info`](Self::info) |
/// | pod IPs from the node's ranges | [`set_pod_cidrs`](Self::set_pod_cidrs) |
/// | pods that ask for a user, CPU or memory limits, seccomp, a RuntimeClass and the like | [`capabilities`](Self::capabilities) |
/// | `kubectl exec`, exec probes and hooks, `port-forward`, log rotation | [`streams`](Self::streams) |
/// | `kubectl top`, autoscaling and eviction by usage | [`metrics`](Self::metrics) |
/// | in-place resize | [`resize`](Self::resize) |
/// | pulling images | [`images`](Self::images) |
/// | noticing an exit in less than a second | [`events`](Self::events) |
///
/// `kubectl logs` needs no method: the kubelet reads the file that [`ContainerConfig::log_path`] describes. A kubelet
/// without a log directory, such as that of a simulated node, sends an empty path and calls [`RuntimeStreams::logs`].
///
/// # The life of a pod
/// The kubelet calls `run_sandbox`, and then `create_container` and `start_container` for each container. It
/// learns all state from `sandboxes` and `containers`. A runtime never restarts or removes anything by itself:
/// an exited container stays listed, and the kubelet creates another with the next `attempt`. At the end, the
/// kubelet calls `stop_container` for each container, `stop_sandbox`, and later `remove_container` and
/// `remove_sandbox`.
///
/// | a container's `state` | from | its status also has |
/// |---|---|---|
/// | `Created` | `create_container` | `created_at`, and the name, attempt, image, labels, annotations and log path of its configuration |
/// | `Running` | `start_container` | `started_at` |
/// | `Exited` | the end of its process, once its log is complete | `finished_at`, `exit_code` (128 + the signal if killed) and `reason` |
///
/// # Rules
/// - **Labels and annotations** come back unchanged. They are the kubelet's only record of its pods.
/// - **A configuration is applied or refused**, never ignored. [`RuntimeCapabilities`] lists the fields that the
///   kubelet refuses on the runtime's behalf, and those that are left to the runtime.
/// - **Stopping and removing are idempotent**, and succeed for an unknown ID. Any other method fails with
///   [`Error::NotFound`](crate::Error::NotFound) for one. The variants of [`Error`](crate::Error) say how the
///   kubelet reacts; the message appears in the pod's events.
/// - **Calls are concurrent.** Those for one container come in order, except for queries, streams and
///   `stop_container`. Hold no lock during a grace period.
/// - **A future may be dropped.** The operation may or may not complete, but whatever it has created is listed,
///   so that it can be stopped and removed.
/// - **State outlives the kubelet.** A new instance on the same state lists the same sandboxes and containers,
///   still running. A runtime for tests may keep its state in memory.
///
/// `kube_node::testing::runtime_checks` tests these rules, and `machine_checks` the last one. Neither tests that a
/// security context or a limit is enforced.
///
/// # Example
/// The sandbox methods of an in-memory runtime, whose pods are all in the host's network:
///
/// ```
/// # mod kube_node { pub use kube_node_seam as seam; }
/// use kube_node::seam::*;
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
    /// Creates and starts a sandbox with its network. On success, the sandbox is ready. It has one address of
    /// each [pod CIDR](Self::set_pod_cidrs) that no other ready sandbox has, or none if its network namespace is
    /// [the node's](crate::NamespaceMode::Node).
    ///
    /// Fails with `Invalid` for a [`runtime_handler`](SandboxConfig::runtime_handler) that is neither empty nor
    /// known. On error, nothing is left behind that `sandboxes` would not list. Two calls create two sandboxes,
    /// but a second call for the same pod and attempt may fail with `Conflict` until the first is removed.
    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId>;

    /// Kills the sandbox's containers and releases its addresses. When it returns, the containers are listed as
    /// exited, and the sandbox as not ready. Idempotent.
    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// Stops the sandbox if necessary and removes it with its containers. Log files are kept. Idempotent.
    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()>;

    /// Lists the sandboxes that [match](SandboxFilter::matches) the filter, in no particular order.
    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>>;

    /// Creates a container in a ready sandbox. Fails with `Conflict` if the sandbox is not ready, and with
    /// `NotFound` if it does not exist. `sandbox_config` is the configuration that the sandbox was created
    /// with. A second call with the same sandbox, name and attempt fails with `Conflict` unless the first
    /// container was removed.
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId>;

    /// Starts a created container; fails with `Conflict` in any other state. On success, the process has been
    /// executed. A command that cannot be executed returns `Failed` and leaves the container exited with
    /// `StartError` and code 128. The default does nothing, for runtimes whose `create_container` starts the
    /// container.
    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let _ = id;
        Ok(())
    }

    /// Sends the stop signal (`signal`, e.g. `SIGTERM`, else the image's, else SIGTERM), waits up to `grace`,
    /// then sends SIGKILL, which gives the exit code 137. Returns once the container is listed as exited; a zero
    /// grace period kills immediately. A second, concurrent call can shorten the grace period. Runtimes whose
    /// protocol has no signal parameter use the image's stop signal. Idempotent.
    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()>;

    /// Kills the container if necessary and removes it. The log file is kept. Idempotent.
    async fn remove_container(&self, id: &ContainerId) -> Result<()>;

    /// Lists the containers that [match](ContainerFilter::matches) the filter, in any state and in no
    /// particular order.
    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>>;

    /// Returns the runtime's name, version and readiness. Called every few seconds, so it must be cheap. An
    /// error means not ready. The default reports a ready runtime named `custom`.
    async fn info(&self) -> Result<RuntimeInfo> {
        let name = "custom".to_owned();
        Ok(RuntimeInfo { name, ready: true, network_ready: true, ..RuntimeInfo::default() })
    }

    /// Returns what the runtime supports for the pods of a RuntimeClass handler; the empty name is the default
    /// handler. Called before each sandbox and container is created. The default claims nothing.
    async fn capabilities(&self, handler: &str) -> Result<RuntimeCapabilities> {
        let _ = handler;
        Ok(RuntimeCapabilities::default())
    }

    /// Sets the node's pod CIDRs (`spec.podCIDRs`), one for each IP family, at startup and whenever they
    /// change. A runtime that needs them reports its network as not [ready](RuntimeInfo::network_ready) until
    /// then. The default ignores them.
    async fn set_pod_cidrs(&self, cidrs: &[ipnet::IpNet]) -> Result<()> {
        let _ = cidrs;
        Ok(())
    }

    /// Subscribes to runtime events that occur after this call, including the exit of a container by itself.
    /// Every subscriber receives every event or [`Lagged`](crate::RuntimeEventKind::Lagged), and the stream does
    /// not end while the runtime exists. The default emits `Lagged` once per second, which makes the kubelet
    /// relist and ends `kubectl logs -f`.
    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        defaults::relist_events()
    }

    /// Returns the image service. By default every image is reported as present, and `create_container`
    /// receives the image name from the pod spec.
    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(defaults::NoopImageService)
    }

    /// Returns exec, attach, port forwarding and logs; usually `Some(self)`. With the default, `None`, they
    /// fail with `Unsupported`.
    fn streams(&self) -> Option<&dyn RuntimeStreams> {
        None
    }

    /// Returns in-place resize. With the default, `None`, containers keep their initial resources, and a pod's
    /// conditions say why.
    fn resize(&self) -> Option<&dyn RuntimeResize> {
        None
    }

    /// Returns resource usage. With the default, `None`, pods have no metrics.
    fn metrics(&self) -> Option<&dyn RuntimeMetrics> {
        None
    }

    /// Answers an HTTP, TCP or gRPC probe or an HTTP lifecycle hook on behalf of the container. The kubelet
    /// applies the timeout. The default returns `None`, and the kubelet then connects to the pod IP itself.
    async fn probe(&self, id: &ContainerId, probe: &Probe) -> Option<ProbeOutcome> {
        let _ = (id, probe);
        None
    }

    /// Returns the user and groups of a container's initial process, for the pod's status. The default, `None`,
    /// is for runtimes that do not report them.
    async fn container_user(&self, id: &ContainerId) -> Result<Option<ContainerUser>> {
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
