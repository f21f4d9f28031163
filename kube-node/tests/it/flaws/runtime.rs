use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, ContainerStatus,
    ImageService, Resources, Runtime, RuntimeCapabilities, RuntimeEvent, RuntimeEventKind, RuntimeResize,
    SandboxConfig, SandboxFilter, SandboxId, SandboxStatus, async_trait,
};
use kube_node::testing::{MachineHarness, RuntimeHarness, machine_checks, runtime_suite};
use kube_node::{Error, Result};

use super::assert_caught;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Flaw {
    None,
    RemoveSandboxIsNotIdempotent,
    StopContainerIsNotIdempotent,
    LosesLabels,
    IgnoresLabelFilter,
    HidesExitedContainers,
    ReportsSignalAsExitCode,
    SharesOneAddress,
    LeaksAddresses,
    ContainerNamesAreGlobal,
    KillsWithoutGrace,
    NeverKills,
    HoldsLockDuringGrace,
    DeletesLogs,
    ResizeDoesNothing,
    ClaimsUnknownHandler,
    OmitsEventOfFailure,
}

struct FlawedRuntime {
    flaw: Flaw,
    inner: Arc<dyn Runtime>,
    sandboxes_run: AtomicU32,
    stopping: tokio::sync::Mutex<()>,
}

impl FlawedRuntime {
    async fn container(&self, id: &ContainerId) -> Option<ContainerStatus> {
        self.inner.containers(&ContainerFilter::by_id(id.clone())).await.unwrap().pop()
    }
}

#[async_trait]
impl Runtime for FlawedRuntime {
    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        if self.flaw == Flaw::LeaksAddresses && self.sandboxes_run.fetch_add(1, Ordering::Relaxed) == 14 {
            return Err(Error::Failed("no free address".into()));
        }
        self.inner.run_sandbox(config).await
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.inner.stop_sandbox(id).await
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        let filter = SandboxFilter { id: Some(id.clone()), ..SandboxFilter::default() };
        if self.flaw == Flaw::RemoveSandboxIsNotIdempotent && self.inner.sandboxes(&filter).await?.is_empty()
        {
            return Err(Error::not_found("sandbox", &id.0));
        }
        self.inner.remove_sandbox(id).await
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        let mut listed = self.inner.sandboxes(filter).await?;
        for status in &mut listed {
            match self.flaw {
                Flaw::LosesLabels => status.labels.clear(),
                Flaw::SharesOneAddress => status.ips = vec![[10, 1, 0, 2].into()],
                _ => {}
            }
        }
        Ok(listed)
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        let all = self.inner.containers(&ContainerFilter::default()).await?;
        let is_taken = all.iter().any(|other| other.name == config.name && other.attempt == config.attempt);
        if self.flaw == Flaw::ContainerNamesAreGlobal && is_taken {
            return Err(Error::Conflict("the name is in use".into()));
        }
        self.inner.create_container(sandbox, config, pod).await
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        self.inner.start_container(id).await
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, signal: Option<&str>) -> Result<()> {
        let is_running =
            self.container(id).await.is_some_and(|status| status.state == ContainerState::Running);
        match self.flaw {
            Flaw::StopContainerIsNotIdempotent if !is_running => Err(Error::Failed("no such process".into())),
            Flaw::KillsWithoutGrace => self.inner.stop_container(id, Duration::ZERO, signal).await,
            Flaw::NeverKills => self.inner.stop_container(id, Duration::MAX, signal).await,
            Flaw::HoldsLockDuringGrace => {
                let _lock = self.stopping.lock().await;
                self.inner.stop_container(id, grace, signal).await
            }
            _ => self.inner.stop_container(id, grace, signal).await,
        }
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        if self.flaw == Flaw::DeletesLogs
            && let Some(status) = self.container(id).await
        {
            let _never_written = std::fs::remove_file(status.log_path);
        }
        self.inner.remove_container(id).await
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let mut filter = filter.clone();
        if self.flaw == Flaw::IgnoresLabelFilter {
            filter.labels.clear();
        }

        let mut listed = self.inner.containers(&filter).await?;
        if self.flaw == Flaw::HidesExitedContainers {
            listed.retain(|status| status.state != ContainerState::Exited);
        }
        for status in &mut listed {
            if self.flaw == Flaw::ReportsSignalAsExitCode && status.reason == ContainerReason::Error {
                status.exit_code %= 128;
            }
        }
        Ok(listed)
    }

    async fn capabilities(&self, _: &str) -> Result<RuntimeCapabilities> {
        let handlers = (self.flaw == Flaw::ClaimsUnknownHandler).then(|| vec!["gvisor".to_owned()]);
        Ok(RuntimeCapabilities { handlers, ..RuntimeCapabilities::default() })
    }

    fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        if self.flaw != Flaw::OmitsEventOfFailure {
            return self.inner.events();
        }

        // Only the exits that the runtime has caused itself are reported.
        let inner = self.inner.clone();
        let keep = move |event: RuntimeEvent| {
            let inner = inner.clone();
            async move {
                let RuntimeEventKind::ContainerExited(id) = &event.kind else { return Some(event) };
                let status = inner.containers(&ContainerFilter::by_id(id.clone())).await.unwrap().pop()?;
                (status.exit_code == 137).then_some(event)
            }
        };
        self.inner.events().filter_map(keep).boxed()
    }

    fn images(&self) -> Arc<dyn ImageService> {
        self.inner.images()
    }

    fn resize(&self) -> Option<&dyn RuntimeResize> {
        if self.flaw == Flaw::ResizeDoesNothing { Some(self) } else { self.inner.resize() }
    }
}

#[async_trait]
impl RuntimeResize for FlawedRuntime {
    async fn update_container(&self, _: &ContainerId, _: &Resources) -> Result<()> {
        Ok(())
    }

    async fn container_resources(&self, id: &ContainerId) -> Result<Option<Resources>> {
        self.inner.container_resources(id).await
    }
}

async fn harness(flaw: Flaw, logs: &std::path::Path) -> RuntimeHarness {
    let sound = crate::fake::harness(logs).await;
    let inner = sound.runtime.clone();
    let runtime = FlawedRuntime { flaw, inner, sandboxes_run: 0.into(), stopping: Default::default() };
    RuntimeHarness { runtime: Arc::new(runtime), ..sound }
}

async fn run_suite(flaw: Flaw) {
    let logs = tempfile::tempdir().unwrap();
    runtime_suite(&harness(flaw, logs.path()).await).await;
}

#[tokio::test(start_paused = true)]
async fn runtime_suite_catches_flaws() {
    run_suite(Flaw::None).await;
    for (flaw, rule) in [
        (Flaw::RemoveSandboxIsNotIdempotent, "`remove_sandbox` succeeds, and is idempotent"),
        (Flaw::StopContainerIsNotIdempotent, "`stop_container` succeeds, and is idempotent"),
        (Flaw::LosesLabels, "labels are returned unchanged"),
        (Flaw::IgnoresLabelFilter, "`containers` applies the filter"),
        (Flaw::HidesExitedContainers, "a container is listed until it is removed"),
        (Flaw::ReportsSignalAsExitCode, "a killed container has exited with code 137"),
        (Flaw::SharesOneAddress, "concurrent sandboxes share no address"),
        (
            Flaw::ContainerNamesAreGlobal,
            "run_side_by_side failed: `create_container` succeeds in a ready sandbox",
        ),
        (Flaw::KillsWithoutGrace, "`stop_container` sends the stop signal first"),
        (Flaw::NeverKills, "`stop_container` kills after the grace period: still waiting"),
        (Flaw::HoldsLockDuringGrace, "a second `stop_container` shortens the grace period"),
        (Flaw::DeletesLogs, "`remove_container` keeps the log file"),
        (Flaw::ResizeDoesNothing, "`update_container` applies the limits"),
        (Flaw::ClaimsUnknownHandler, "the claimed handler \"gvisor\" runs a sandbox"),
        (Flaw::OmitsEventOfFailure, "tell_an_exit failed: every subscriber gets"),
    ] {
        assert_caught(flaw, rule, run_suite(flaw)).await;
    }
}

#[tokio::test]
async fn machine_checks_catch_leaked_addresses() {
    let run = async |flaw| {
        let logs = tempfile::tempdir().unwrap();
        let harness = harness(flaw, logs.path()).await;
        let machine = MachineHarness::new(move || std::future::ready(harness.clone()));
        machine_checks().only(&["addresses::are_released"]).run(&machine).await;
    };

    run(Flaw::None).await;
    assert_caught(Flaw::LeaksAddresses, "`stop_sandbox` releases the addresses", run(Flaw::LeaksAddresses))
        .await;
}
