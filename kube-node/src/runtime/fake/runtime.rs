//! The [`Runtime`] implementation on top of [`FakeRuntimeState`].

use std::{io::Write, path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::{StreamExt, stream::BoxStream};
use ipnet::IpNet;
use jiff::Timestamp;
use kube_node_seam::image_name::{normalize, repository};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio_stream::wrappers::{BroadcastStream, errors::BroadcastStreamRecvError};

use super::{
    Script, Selector,
    images::FakeImageService,
    keyed::{Keyed, LookupKeys},
    state::{FakeRuntimeState, reason_for},
};
use crate::{
    Clock, Error, Result,
    seam::{
        ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, ContainerStats,
        ContainerStatus, ImageService, NodeStats, Probe, ProbeOutcome, RegistryAuth, Resources, Runtime,
        RuntimeCapabilities, RuntimeEvent, RuntimeEventKind, RuntimeInfo, RuntimeMetrics, RuntimeResize,
        RuntimeStreams, SandboxConfig, SandboxFilter, SandboxId, SandboxState, SandboxStatus, StatsScope,
    },
};

/// The exit code of a process killed by SIGKILL.
pub(super) const SIGKILL_EXIT_CODE: i32 = 137;
/// The exit code of a container that failed to start.
const START_ERROR_EXIT_CODE: i32 = 128;
/// How many events a slow subscriber may lag behind before it is told to relist.
const EVENT_BACKLOG: usize = 1024;

/// A container runtime that starts no processes; see [the module's documentation](super). Clones share their state.
///
/// # Example
/// ```
/// use kube_node::runtime::fake::{FakeRuntime, Script};
/// use kube_node::{Clock, seam::Runtime};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let runtime = FakeRuntime::new(Clock::system(), Vec::new());
/// runtime.script("shop:2", Script { pull_error: Some("manifest unknown".into()), ..Script::default() });
///
/// assert!(runtime.images().pull("shop:1", None).await.is_ok());
/// assert!(runtime.images().pull("shop:2", None).await.is_err());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct FakeRuntime {
    pub(super) state: Arc<Mutex<FakeRuntimeState>>,
    events: broadcast::Sender<RuntimeEvent>,
    clock: Clock,
}

impl std::fmt::Debug for FakeRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.state.lock();
        f.debug_struct("FakeRuntime")
            .field("sandboxes", &state.sandboxes.len())
            .field("containers", &state.containers.len())
            .finish_non_exhaustive()
    }
}

impl FakeRuntime {
    /// Creates an empty runtime that allocates pod IPs from `cidrs` until other pod CIDRs are set.
    pub fn new(clock: Clock, cidrs: Vec<IpNet>) -> Self {
        Self::with_state(FakeRuntimeState::new(cidrs, clock.now()), clock)
    }

    fn with_state(state: FakeRuntimeState, clock: Clock) -> Self {
        Self { state: Arc::new(Mutex::new(state)), events: broadcast::channel(EVENT_BACKLOG).0, clock }
    }

    /// Returns the runtime as after a power failure: a separate one with the same scripts and logins, but without
    /// containers or images.
    #[must_use]
    pub fn rebooted(&self) -> Self {
        Self::with_state(self.state.lock().rebooted(self.clock.now()), self.clock)
    }

    /// Sets the behaviour of containers of `image`, with or without a tag; see [`Selector::image`].
    pub fn script(&self, image: impl Into<String>, script: Script) {
        self.script_for(Selector::all().image(image), script);
    }

    /// Sets the behaviour of the selected containers, and replaces the script of an equal selector. The run
    /// time of a container that has already started does not change.
    pub fn script_for(&self, selector: Selector, script: Script) {
        self.state.lock().set_script(selector, script, self.clock.now());
    }

    /// Returns the selector of each script, and whether the script has ever applied, which exposes a misspelt one.
    pub fn applied_scripts(&self) -> Vec<(Selector, bool)> {
        self.state.lock().scripts.applied()
    }

    /// Makes the repository of `image` private: later pulls from it fail without one of the `accepted` credentials.
    pub fn require_login(&self, image: &str, accepted: Vec<RegistryAuth>) {
        self.state.lock().logins.insert(repository(&normalize(image)).to_owned(), accepted);
    }

    /// Makes a running container exit with `exit_code`.
    pub fn exit(&self, id: &ContainerId, exit_code: i32) {
        self.terminate(id, exit_code, reason_for(exit_code));
    }

    /// Terminates a running container as if by the OOM killer.
    pub fn oom_kill(&self, id: &ContainerId) {
        self.terminate(id, SIGKILL_EXIT_CODE, ContainerReason::OomKilled);
    }

    /// Returns the [`cdi_devices`](ContainerConfig::cdi_devices) that a container was created with, or an
    /// empty list if the container does not exist.
    pub fn cdi_devices(&self, id: &ContainerId) -> Vec<String> {
        self.state.lock().container(id).map(|container| container.cdi_devices.clone()).unwrap_or_default()
    }

    fn send_event(&self, pod_uid: String, kind: RuntimeEventKind) {
        // Sending fails only if there are no subscribers, which is fine.
        let _ = self.events.send(RuntimeEvent { pod_uid, kind });
    }

    fn terminate(&self, id: &ContainerId, exit_code: i32, reason: ContainerReason) {
        let ended = self.state.lock().mark_exited(id, exit_code, reason, self.clock.now());
        if let Some(pod_uid) = ended {
            self.send_event(pod_uid, RuntimeEventKind::ContainerExited(id.clone()));
        }
    }

    /// Returns the timestamp for a stats sample, truncated to milliseconds as in metrics. Otherwise the rate
    /// of a constant load would vary in its last digit.
    fn sample_time(&self) -> Timestamp {
        let now = self.clock.now();
        Timestamp::from_millisecond(now.as_millisecond()).unwrap_or(now)
    }

    fn is_running(&self, id: &ContainerId) -> bool {
        self.state.lock().running(id).is_ok()
    }

    fn schedule_exit(&self, id: &ContainerId, script: &Script) {
        let Some(run_for) = script.run_for else { return };
        let runtime = self.clone();
        let id = id.clone();
        let code = script.exit_code;
        let reason = if script.oom_killed { ContainerReason::OomKilled } else { reason_for(code) };

        tokio::spawn(async move {
            tokio::time::sleep(run_for).await;
            runtime.terminate(&id, code, reason);
        });
    }

    /// Appends lines to the container's log file, and creates the file if it is missing.
    pub(super) fn write_logs(&self, status: &ContainerStatus, lines: &[String]) -> Result<()> {
        let path = &status.log_path;
        if path.is_empty() {
            return Ok(());
        }
        self.append_lines(path, lines).map_err(Error::io(format!("write {}", path.display())))
    }

    fn append_lines(&self, path: &Path, lines: &[String]) -> std::io::Result<()> {
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir)?;
        }

        let mut file = std::fs::OpenOptions::new().create(true).append(true).open(path)?;
        for line in lines {
            writeln!(file, "{:.9} stdout F {line}", self.clock.now())?;
        }
        Ok(())
    }

    /// Waits until the container is no longer running.
    pub(super) async fn wait_for_exit(&self, id: &ContainerId) {
        let mut events = self.events.subscribe();
        while self.is_running(id) {
            // Check the container again after any event, and also after missed events.
            let _event = events.recv().await;
        }
    }
}

#[cfg(test)]
impl FakeRuntime {
    /// Reports the network as not ready until the pod CIDRs are set again, like the embedded runtime after a
    /// restart.
    pub(crate) fn forget_pod_cidrs(&self) {
        self.state.lock().needs_cidrs = true;
    }
}

#[async_trait]
impl Runtime for FakeRuntime {
    async fn info(&self) -> Result<RuntimeInfo> {
        Ok(RuntimeInfo {
            name: "fake".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ready: true,
            network_ready: !self.state.lock().needs_cidrs,
            ..RuntimeInfo::default()
        })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        if !matches!(config.runtime_handler.as_str(), "" | "fake") {
            return Err(Error::Invalid(format!("RuntimeHandler {:?} not supported", config.runtime_handler)));
        }
        let id = self.state.lock().add_sandbox(config, self.clock.now())?;
        self.send_event(config.pod.uid.clone(), RuntimeEventKind::SandboxChanged(id.clone()));
        Ok(id)
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        let running =
            self.containers(&ContainerFilter { sandbox: Some(id.clone()), ..Default::default() }).await?;
        for container in running.iter().filter(|c| c.state == ContainerState::Running) {
            self.terminate(&container.id, SIGKILL_EXIT_CODE, ContainerReason::Error);
        }

        let pod_uid = {
            let mut state = self.state.lock();
            let Some(sandbox) = state.sandboxes.get_mut(id) else { return Ok(()) };
            sandbox.state = SandboxState::NotReady;
            sandbox.ips.clear();
            sandbox.pod.uid.clone()
        };
        self.send_event(pod_uid, RuntimeEventKind::SandboxChanged(id.clone()));
        Ok(())
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.stop_sandbox(id).await?;
        let removed = {
            let mut state = self.state.lock();
            let keys = LookupKeys::new(None, Some(id));
            state.containers.retain(|_, c| !c.may_match(keys) || c.status.sandbox != *id);
            state.sandboxes.remove(id).map(Keyed::into_inner)
        };
        if let Some(sandbox) = removed {
            self.send_event(sandbox.pod.uid, RuntimeEventKind::SandboxChanged(id.clone()));
        }
        Ok(())
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let keys = LookupKeys::new(filter.pod_uid.as_ref(), filter.id.as_ref());
        Ok(self
            .state
            .lock()
            .sandboxes
            .values()
            .filter(|s| s.may_match(keys) && filter.matches(s))
            .map(|sandbox| (**sandbox).clone())
            .collect())
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        sandbox_config: &SandboxConfig,
    ) -> Result<ContainerId> {
        let id = self.state.lock().add_container(sandbox, config, sandbox_config, self.clock.now())?;
        self.send_event(sandbox_config.pod.uid.clone(), RuntimeEventKind::ContainerCreated(id.clone()));
        Ok(id)
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let script = self.state.lock().script_of(id);
        let started = self.state.lock().start(id, &script, self.clock.now());
        let (status, pod_uid) = match started {
            Err(Error::Failed(text)) => {
                self.terminate(id, START_ERROR_EXIT_CODE, ContainerReason::StartError);
                return Err(Error::Failed(text));
            }
            started => started?,
        };
        if !script.logs.is_empty() {
            self.write_logs(&status, &script.logs)?;
        }
        self.send_event(pod_uid, RuntimeEventKind::ContainerStarted(id.clone()));
        self.schedule_exit(id, &script);
        Ok(())
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, _signal: Option<&str>) -> Result<()> {
        if !self.is_running(id) {
            return Ok(());
        }
        let script = self.state.lock().script_of(id);
        let stop_delay = tokio::time::sleep(script.stop_takes.min(grace));
        tokio::select! {
            () = stop_delay => {}
            // The container exited on its own, or another caller stopped it with a shorter grace period.
            () = self.wait_for_exit(id) => return Ok(()),
        }
        let in_time = script.stop_takes <= grace && !grace.is_zero();
        let code = if in_time { script.exit_code } else { SIGKILL_EXIT_CODE };
        self.terminate(id, code, reason_for(code));
        Ok(())
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        self.terminate(id, SIGKILL_EXIT_CODE, ContainerReason::Error);
        let removed = self.state.lock().containers.remove(id).map(Keyed::into_inner);
        if let Some(container) = removed {
            self.send_event(container.pod_uid, RuntimeEventKind::ContainerRemoved(id.clone()));
        }
        Ok(())
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        Ok(self.state.lock().matching(filter).map(|container| container.status.clone()).collect())
    }

    async fn probe(&self, id: &ContainerId, probe: &Probe) -> Option<ProbeOutcome> {
        let started = match self.state.lock().running(id) {
            Ok(container) => container.status.started_at.unwrap_or_default(),
            Err(error) => return Some(ProbeOutcome::Failure(error.to_string())),
        };
        let age = Duration::try_from(self.clock.now().duration_since(started)).unwrap_or_default();
        let script = self.state.lock().script_of(id);
        Some(script.probe_outcome(probe, age).await)
    }

    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        BroadcastStream::new(self.events.subscribe())
            .map(|received| match received {
                Ok(event) => event,
                Err(BroadcastStreamRecvError::Lagged(_)) => {
                    RuntimeEvent { pod_uid: String::new(), kind: RuntimeEventKind::Lagged }
                }
            })
            .boxed()
    }

    fn images(&self) -> Arc<dyn ImageService> {
        Arc::new(FakeImageService { state: self.state.clone() })
    }

    fn streams(&self) -> Option<&dyn RuntimeStreams> {
        Some(self)
    }

    fn resize(&self) -> Option<&dyn RuntimeResize> {
        Some(self)
    }

    fn metrics(&self) -> Option<&dyn RuntimeMetrics> {
        Some(self)
    }

    /// Claims every restriction, which is trivially enforced because no process runs.
    async fn capabilities(&self, _handler: &str) -> Result<RuntimeCapabilities> {
        Ok(RuntimeCapabilities {
            users: true,
            restrictions: true,
            resource_limits: true,
            seccomp: true,
            apparmor: true,
            selinux: true,
            user_namespaces: true,
            strict_groups: true,
            recursive_read_only: true,
            image_volumes: true,
            cdi_devices: true,
            cpusets: true,
            hugepage_limits: true,
            handlers: Some(vec![String::new()]),
            simulated: true,
            ..RuntimeCapabilities::default()
        })
    }

    async fn set_pod_cidrs(&self, cidrs: &[IpNet]) -> Result<()> {
        let mut state = self.state.lock();
        state.cidrs = cidrs.to_vec();
        state.needs_cidrs = false;
        Ok(())
    }
}

#[async_trait]
impl RuntimeResize for FakeRuntime {
    async fn update_container(&self, id: &ContainerId, resources: &Resources) -> Result<()> {
        let mut state = self.state.lock();
        let container = state.running(id)?;
        container.resources = container.resources.merged_with(resources);
        Ok(())
    }

    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        Ok(Some(self.state.lock().container(id)?.resources.clone()))
    }
}

#[async_trait]
impl RuntimeMetrics for FakeRuntime {
    async fn stats(&self, filter: &ContainerFilter, _: StatsScope) -> Result<Vec<ContainerStats>> {
        let now = self.sample_time();
        let state = self.state.lock();
        let running =
            state.matching(filter).filter(|container| container.status.state == ContainerState::Running);
        Ok(running.map(|container| container.stats(now)).collect())
    }

    async fn node_stats(&self) -> Result<Option<NodeStats>> {
        Ok(Some(self.state.lock().node_stats(self.sample_time())))
    }
}
