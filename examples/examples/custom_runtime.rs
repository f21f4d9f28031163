//! A custom `Runtime` whose containers are plain host processes, without images or isolation. The example
//! runs the contract suite. `Node::new` would add the runtime to a cluster, `CustomBackends::runtime` to a machine,
//! and `CriServer::new` would serve it to any kubelet.
//!
//! `cargo run --example custom_runtime`
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::collections::BTreeMap;
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason as Reason, ContainerState as State,
    ContainerStatus, Error, Result, Runtime, RuntimeInfo, SandboxConfig, SandboxFilter, SandboxId,
    SandboxState, SandboxStatus,
};
use kube_node::testing::{RuntimeHarness, runtime_checks};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

#[derive(Default)]
struct ProcessRuntime {
    sandboxes: Mutex<BTreeMap<SandboxId, SandboxStatus>>,
    containers: Mutex<BTreeMap<ContainerId, ProcessContainer>>,
    counter: AtomicU32,
}

#[derive(Clone)]
struct ProcessContainer {
    config: ContainerConfig,
    status: watch::Sender<ContainerStatus>,
    group: Option<Pid>,
}

#[async_trait]
impl Runtime for ProcessRuntime {
    async fn info(&self) -> Result<RuntimeInfo> {
        let name = "processes".into();
        let version = "0.1.0".into();
        Ok(RuntimeInfo { name, version, ready: true, network_ready: true, ..Default::default() })
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        let SandboxConfig { pod, attempt, labels, annotations, runtime_handler, .. } = config.clone();
        if !runtime_handler.is_empty() {
            return Err(Error::Invalid(format!("unknown handler {runtime_handler}")));
        }

        let number = self.counter.fetch_add(1, Ordering::Relaxed);
        // All of 127.0.0.0/8 is loopback, so each pod can get its own local IP.
        let id = SandboxId(format!("pod-{number}"));
        let ips = vec![Ipv4Addr::from(0x7f01_0001 + number).into()];
        let state = SandboxState::Ready;
        let created_at = Timestamp::now();
        let status =
            SandboxStatus { id: id.clone(), pod, attempt, state, created_at, ips, labels, annotations };

        self.sandboxes.lock().await.insert(id.clone(), status);
        Ok(id)
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.sandboxes.lock().await.entry(id.clone()).and_modify(|one| one.state = SandboxState::NotReady);
        for container in
            self.containers(&ContainerFilter { sandbox: Some(id.clone()), ..Default::default() }).await?
        {
            self.stop_container(&container.id, Duration::ZERO, None).await?;
        }
        Ok(())
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.stop_sandbox(id).await?;
        self.containers.lock().await.retain(|_, one| one.status.borrow().sandbox != *id);
        self.sandboxes.lock().await.remove(id);
        Ok(())
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        Ok(self.sandboxes.lock().await.values().filter(|one| filter.matches(one)).cloned().collect())
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        let state = self.sandboxes.lock().await.get(sandbox).map(|one| one.state);
        let id = ContainerId(format!("{sandbox}-{}-{}", config.name, config.attempt));
        let mut containers = self.containers.lock().await;
        let state = state.ok_or_else(|| Error::not_found("sandbox", &sandbox.0))?;
        if state != SandboxState::Ready || containers.contains_key(&id) {
            return Err(Error::Conflict(format!("{id} exists, or its sandbox is stopped")));
        }

        let status = watch::Sender::new(ContainerStatus {
            id: id.clone(),
            sandbox: sandbox.clone(),
            name: config.name.clone(),
            attempt: config.attempt,
            state: State::Created,
            created_at: Timestamp::now(),
            image: config.user_image.clone(),
            image_ref: config.image.clone(),
            labels: config.labels.clone(),
            annotations: config.annotations.clone(),
            log_path: if has_log(config) { pod.log_dir.join(&config.log_path) } else { Default::default() },
            ..Default::default()
        });

        containers.insert(id.clone(), ProcessContainer { config: config.clone(), status, group: None });
        Ok(id)
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let mut containers = self.containers.lock().await;
        let container = containers.get_mut(id).ok_or_else(|| Error::not_found("container", &id.0))?;
        if container.status.borrow().state != State::Created {
            return Err(Error::Conflict(format!("{id} has been started before")));
        }
        let child = spawn(&container.config).map_err(|error| Error::Failed(error.to_string()));
        let child = child.inspect_err(|_| mark_exited(&container.status, 128, Reason::StartError))?;
        container.group = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        container.status.send_modify(|status| {
            (status.state, status.started_at) = (State::Running, Some(Timestamp::now()))
        });
        tokio::spawn(supervise(child, container.status.clone()));
        Ok(())
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, _signal: Option<&str>) -> Result<()> {
        let container = self.containers.lock().await.get(id).cloned();
        let Some(ProcessContainer { status, group: Some(group), .. }) = container else { return Ok(()) };
        for (signal, wait) in [(Signal::TERM, grace), (Signal::KILL, Duration::MAX)] {
            if status.borrow().state == State::Running && !wait.is_zero() {
                let _gone = kill_process_group(group, signal);
                let mut changes = status.subscribe();
                let _timed_out = timeout(wait, changes.wait_for(|now| now.state == State::Exited)).await;
            }
        }
        Ok(())
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        self.stop_container(id, Duration::ZERO, None).await?;
        self.containers.lock().await.remove(id);
        Ok(())
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let containers = self.containers.lock().await;
        Ok(containers
            .values()
            .map(|one| one.status.borrow().clone())
            .filter(|one| filter.matches(one))
            .collect())
    }
}

fn spawn(config: &ContainerConfig) -> std::io::Result<Child> {
    let mut argv = config.command.iter().chain(&config.args);
    let mut command = Command::new(argv.next().ok_or(std::io::ErrorKind::InvalidInput)?);
    command.args(argv).envs(config.envs.iter().cloned()).process_group(0);
    let output = if has_log(config) { Stdio::piped } else { Stdio::null };
    command.stdin(Stdio::null()).stdout(output()).stderr(output()).spawn()
}

fn has_log(config: &ContainerConfig) -> bool {
    !config.log_path.as_os_str().is_empty()
}

/// Writes a process's output to the container log, and then records its exit status.
async fn supervise(mut child: Child, status: watch::Sender<ContainerStatus>) {
    let (path, stdout, stderr) = (status.borrow().log_path.clone(), child.stdout.take(), child.stderr.take());
    let (exit, ..) = tokio::join!(child.wait(), log(stdout, "stdout", &path), log(stderr, "stderr", &path));
    let code =
        exit.ok().and_then(|exit| exit.code().or(exit.signal().map(|signal| 128 + signal))).unwrap_or(255);
    mark_exited(&status, code, if code == 0 { Reason::Completed } else { Reason::Error });
}

async fn log(stream: Option<impl AsyncRead + Unpin>, name: &str, path: &Path) -> Option<()> {
    std::fs::create_dir_all(path.parent()?).ok()?;
    let mut lines = BufReader::new(stream?).lines();
    let mut file = std::fs::File::options().create(true).append(true).open(path).ok()?;
    while let Some(line) = lines.next_line().await.ok()? {
        file.write_all(format!("{} {name} F {line}\n", Timestamp::now()).as_bytes()).ok()?;
    }
    Some(())
}

fn mark_exited(status: &watch::Sender<ContainerStatus>, code: i32, reason: Reason) {
    status.send_modify(|status| {
        status.state = State::Exited;
        status.exit_code = code;
        status.reason = reason;
        status.finished_at = Some(Timestamp::now());
    });
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let logs = tempfile::tempdir()?;
    let harness =
        RuntimeHarness::with_shell(Arc::new(ProcessRuntime::default()), "host", &["sh"], logs.path().into());
    let checks = runtime_checks();
    checks.run(&harness).await;
    println!("passed:\n  {}", checks.names().join("\n  "));
    Ok(())
}

#[test]
fn process_runtime_passes_contract_suite() {
    main().unwrap();
}
