//! A custom `Runtime` whose containers are plain host processes, without images, mounts or isolation. Its state is in
//! files, and a shell script supervises each process, so that pods outlive the program. It claims no
//! `RuntimeCapabilities`, so the kubelet refuses pods that ask for a user, a restriction, or a CPU or memory limit.
//!
//! | `cargo run --example custom_runtime --` | does |
//! |---|---|
//! | | runs the contract suite and the checks for a machine |
//! | `DATA_DIR` | runs a machine on the runtime; Services need root and the `ip` command |
//! | `DATA_DIR --clean` | removes that machine's pods |
//!
//! `Node::new` would add the runtime to a cluster, and `CriServer::new` would serve it to any kubelet.
#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::fs::{self, File};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use async_trait::async_trait;
use ipnet::IpNet;
use jiff::Timestamp;
use kube_cluster::Failure;
use kube_cluster::machine::{self, CustomBackends, MachineConfig};
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason as Reason, ContainerState as State,
    ContainerStatus, Error, NamespaceMode, Result, Runtime, RuntimeInfo, SandboxConfig, SandboxFilter,
    SandboxId, SandboxState, SandboxStatus,
};
use kube_node::testing::{MachineHarness, RuntimeHarness, machine_checks, runtime_checks};
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// Runs its arguments in a new process group, prints their output in the CRI log format, and writes the files `pid` and
/// `code`. Its standard input is the locked file `lock`, which tells any instance of the runtime whether it still runs.
const SUPERVISOR: &str = r#"
log() {
    while IFS= read -r line || [ -n "$line" ]; do printf '%s %s F %s\n' "$(date -u +%FT%T.%NZ)" "$1" "$line"; done >&4
}
run() {
    (exec setsid sh -c 'echo $$ >pid; cd /; exec "$@"' sh "$@" </dev/null 2>&3 3>&- 4>&-)
    echo $? >code
    kill -9 "-$(cat pid)"
}
exec 4>&1
{ run "$@" | log stdout; } 3>&1 | log stderr
"#;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RECORDS_FILE: &str = "pods.json";
/// The exit code of a container whose process could not be started.
const START_ERROR_CODE: i32 = 128;
/// The exit code of a container whose supervisor ended without recording one.
const UNKNOWN_EXIT_CODE: i32 = 255;
/// The permission bits that let the owner, the group or others execute a file.
const EXECUTE_BITS: u32 = 0o111;

struct ProcessRuntime {
    dir: PathBuf,
    records: Mutex<Records>,
    /// Whether the host answers at the pods' addresses. All pods share its ports.
    adds_routes: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Records {
    pod_cidrs: Vec<IpNet>,
    sandboxes: Vec<SandboxStatus>,
    containers: Vec<Container>,
    next_id: u64,
}

#[derive(Serialize, Deserialize)]
struct Container {
    config: ContainerConfig,
    status: ContainerStatus,
}

#[async_trait]
impl Runtime for ProcessRuntime {
    async fn info(&self) -> Result<RuntimeInfo> {
        let name = "processes".into();
        let version = "0.2.0".into();
        let network_ready = !self.records.lock().await.pod_cidrs.is_empty();
        Ok(RuntimeInfo { name, version, ready: true, network_ready, ..Default::default() })
    }

    async fn set_pod_cidrs(&self, cidrs: &[IpNet]) -> Result<()> {
        let mut records = self.records.lock().await;
        records.pod_cidrs = cidrs.to_vec();
        self.save(&records)
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        let SandboxConfig { pod, attempt, labels, annotations, runtime_handler, linux, .. } = config.clone();
        if !runtime_handler.is_empty() {
            return Err(Error::Invalid(format!("unknown handler {runtime_handler}")));
        }
        if !linux.sysctls.is_empty() {
            return Err(Error::Invalid("host processes have no sysctls of their own".into()));
        }

        let mut records = self.records.lock().await;
        let ips =
            if linux.namespaces.network == NamespaceMode::Node { Vec::new() } else { records.free_ips()? };
        let id = SandboxId(format!("pod-{}", records.next_id));
        records.next_id += 1;

        let state = SandboxState::Ready;
        let created_at = Timestamp::now();
        let status = SandboxStatus { id, pod, attempt, state, created_at, ips, labels, annotations };

        self.change_routes("replace", &status.ips).await?;
        records.sandboxes.push(status.clone());
        self.save(&records).map(|()| status.id)
    }

    async fn stop_sandbox(&self, id: &SandboxId) -> Result<()> {
        let mut records = self.records.lock().await;
        let Some(sandbox) = records.sandboxes.iter_mut().find(|one| one.id == *id) else { return Ok(()) };
        sandbox.state = SandboxState::NotReady;

        let ips = std::mem::take(&mut sandbox.ips);
        // This fails after a reboot, which has removed the routes already.
        let _ = self.change_routes("delete", &ips).await;
        self.save(&records)?;
        drop(records);

        for container in self.containers_of(id).await? {
            self.stop_container(&container.id, Duration::ZERO, None).await?;
        }
        Ok(())
    }

    async fn remove_sandbox(&self, id: &SandboxId) -> Result<()> {
        self.stop_sandbox(id).await?;
        for container in self.containers_of(id).await? {
            self.remove_container(&container.id).await?;
        }

        let mut records = self.records.lock().await;
        records.sandboxes.retain(|one| one.id != *id);
        self.save(&records)
    }

    async fn sandboxes(&self, filter: &SandboxFilter) -> Result<Vec<SandboxStatus>> {
        Ok(self.records.lock().await.sandboxes.iter().filter(|one| filter.matches(one)).cloned().collect())
    }

    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        let mut records = self.records.lock().await;
        let state = records.sandboxes.iter().find(|one| one.id == *sandbox).map(|one| one.state);
        let state = state.ok_or_else(|| Error::not_found("sandbox", &sandbox.0))?;

        let id = ContainerId(format!("{sandbox}-{}-{}", config.name, config.attempt));
        if state != SandboxState::Ready || records.container(&id).is_some() {
            return Err(Error::Conflict(format!("{id} exists, or its sandbox is stopped")));
        }

        let has_log = !config.log_path.as_os_str().is_empty();
        let status = ContainerStatus {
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
            log_path: if has_log { pod.log_dir.join(&config.log_path) } else { PathBuf::new() },
            ..Default::default()
        };

        records.containers.push(Container { config: config.clone(), status });
        self.save(&records).map(|()| id)
    }

    async fn start_container(&self, id: &ContainerId) -> Result<()> {
        let mut records = self.records.lock().await;
        let container = records.container(id).ok_or_else(|| Error::not_found("container", &id.0))?;
        if container.status.state != State::Created {
            return Err(Error::Conflict(format!("{id} has been started before")));
        }

        let started = self.process(id).start(container).await.map_err(failed);
        container.status.state = State::Running;
        container.status.started_at = Some(Timestamp::now());
        if let Err(error) = &started {
            container.status.message = error.to_string();
            mark_exited(&mut container.status, START_ERROR_CODE, Reason::StartError);
        }
        self.save(&records)?;
        started
    }

    async fn stop_container(&self, id: &ContainerId, grace: Duration, _signal: Option<&str>) -> Result<()> {
        if self.records.lock().await.container(id).is_none() {
            return Ok(());
        }

        let process = self.process(id);
        if !grace.is_zero() {
            // A process that outlasts the grace period is killed below.
            let _ = timeout(grace, process.signal_and_wait(Signal::TERM)).await;
        }
        process.signal_and_wait(Signal::KILL).await;
        Ok(())
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<()> {
        self.stop_container(id, Duration::ZERO, None).await?;

        let mut records = self.records.lock().await;
        if let Some(index) = records.containers.iter().position(|one| one.status.id == *id) {
            records.containers.remove(index);
            // A container that was never started has no directory.
            let _ = fs::remove_dir_all(self.process(id).dir);
        }
        self.save(&records)
    }

    async fn containers(&self, filter: &ContainerFilter) -> Result<Vec<ContainerStatus>> {
        let mut records = self.records.lock().await;
        let mut has_changed = false;
        for Container { status, .. } in &mut records.containers {
            let process = self.process(&status.id);
            if status.state == State::Running && !process.is_running() {
                let code = process.read_number("code").unwrap_or(UNKNOWN_EXIT_CODE);
                mark_exited(status, code, if code == 0 { Reason::Completed } else { Reason::Error });
                has_changed = true;
            }
        }

        if has_changed {
            self.save(&records)?;
        }
        let statuses = records.containers.iter().map(|one| &one.status);
        Ok(statuses.filter(|one| filter.matches(one)).cloned().collect())
    }
}

impl ProcessRuntime {
    /// Opens the runtime, with the pods that earlier instances have left in `dir`.
    fn open(dir: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let records = match fs::read(dir.join(RECORDS_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Records::default(),
            text => serde_json::from_slice(&text?)?,
        };
        Ok(Self { dir, records: Mutex::new(records), adds_routes: geteuid().is_root() })
    }

    fn save(&self, records: &Records) -> Result<()> {
        let temporary = self.dir.join("pods.tmp");
        fs::write(&temporary, serde_json::to_vec(records).map_err(failed)?).map_err(failed)?;
        fs::rename(temporary, self.dir.join(RECORDS_FILE)).map_err(failed)
    }

    fn process(&self, id: &ContainerId) -> Process {
        Process { dir: self.dir.join(&id.0) }
    }

    async fn containers_of(&self, sandbox: &SandboxId) -> Result<Vec<ContainerStatus>> {
        self.containers(&ContainerFilter { sandbox: Some(sandbox.clone()), ..Default::default() }).await
    }

    /// Makes the addresses local, or undoes that. A process that listens on all addresses then gets their traffic.
    async fn change_routes(&self, verb: &str, ips: &[IpAddr]) -> Result<()> {
        if !self.adds_routes {
            return Ok(());
        }

        for ip in ips {
            let mut command = Command::new("ip");
            command.args(["route", verb, "local", &ip.to_string(), "dev", "lo"]);

            let output = command.output().await.map_err(|error| failed(format!("ip: {error}")))?;
            if !output.status.success() {
                return Err(failed(String::from_utf8_lossy(&output.stderr)));
            }
        }
        Ok(())
    }
}

impl Records {
    fn container(&mut self, id: &ContainerId) -> Option<&mut Container> {
        self.containers.iter_mut().find(|one| one.status.id == *id)
    }

    /// Returns an unused address of each pod CIDR. The first two are left to the network and the node.
    fn free_ips(&self) -> Result<Vec<IpAddr>> {
        let free = self.pod_cidrs.iter().map(|cidr| cidr.hosts().skip(2).find(|ip| self.is_free(ip)));
        match free.collect::<Option<Vec<_>>>() {
            Some(ips) if !ips.is_empty() => Ok(ips),
            _ => Err(failed(format!("no free address in the pod CIDRs {:?}", self.pod_cidrs))),
        }
    }

    fn is_free(&self, ip: &IpAddr) -> bool {
        self.sandboxes.iter().all(|sandbox| !sandbox.ips.contains(ip))
    }
}

/// A container's process, known by the files of its [`SUPERVISOR`].
struct Process {
    dir: PathBuf,
}

impl Process {
    async fn start(&self, Container { config, status }: &Container) -> io::Result<()> {
        let argv = [&config.command[..], &config.args].concat();
        if !argv.first().is_some_and(|program| is_executable(program)) {
            return Err(io::Error::other(format!("the host cannot execute {argv:?}")));
        }

        fs::create_dir_all(&self.dir)?;
        let lock = File::create(self.dir.join("lock"))?;
        lock.try_lock()?;

        let mut supervisor = Command::new("sh");
        supervisor.args(["-c", SUPERVISOR, "supervisor"]).args(argv).envs(config.envs.iter().cloned());
        supervisor.stdin(lock).stdout(open_log(&status.log_path)?).stderr(Stdio::null());
        supervisor.current_dir(&self.dir).process_group(0).spawn()?;
        // The command has a copy of the lock.
        drop(supervisor);

        while self.is_running() && self.read_number("pid").is_none() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Unlike a PID, the lock cannot come to mean another process.
    fn is_running(&self) -> bool {
        File::open(self.dir.join("lock")).is_ok_and(|lock| lock.try_lock_shared().is_err())
    }

    async fn signal_and_wait(&self, signal: Signal) {
        if let Some(group) = self.read_number("pid").and_then(Pid::from_raw)
            && self.is_running()
        {
            // This fails if the process has just exited.
            let _ = kill_process_group(group, signal);
        }
        while self.is_running() {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn read_number(&self, file: &str) -> Option<i32> {
        fs::read_to_string(self.dir.join(file)).ok()?.trim().parse().ok()
    }
}

fn is_executable(program: &str) -> bool {
    // Joining an absolute path yields that path.
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .filter_map(|dir| dir.join(program).metadata().ok())
        .any(|file| file.permissions().mode() & EXECUTE_BITS != 0)
}

fn open_log(path: &Path) -> io::Result<Stdio> {
    let Some(dir) = path.parent() else { return Ok(Stdio::null()) };
    fs::create_dir_all(dir)?;
    Ok(File::options().create(true).append(true).open(path)?.into())
}

fn mark_exited(status: &mut ContainerStatus, code: i32, reason: Reason) {
    status.state = State::Exited;
    status.exit_code = code;
    status.reason = reason;
    status.finished_at = Some(Timestamp::now());
}

fn failed(cause: impl std::fmt::Display) -> Error {
    Error::Failed(cause.to_string())
}

/// Opens an instance that leaves the host's routes alone.
async fn open_for_checks(dir: PathBuf) -> RuntimeHarness {
    let opened = ProcessRuntime::open(dir.join("processes")).expect("a temporary directory is writable");
    let runtime = Arc::new(ProcessRuntime { adds_routes: false, ..opened });
    RuntimeHarness::with_shell(runtime, "host", &["sh"], dir.join("logs"))
}

async fn run_checks() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().to_owned();
    let machine = MachineHarness::new(move || open_for_checks(path.clone()));

    let harness = open_for_checks(dir.path().into()).await;
    harness.runtime.set_pod_cidrs(&machine.pod_cidrs).await?;
    let contract = runtime_checks();
    contract.run(&harness).await;

    // Without mounts, pods find no ConfigMaps, Secrets or ServiceAccount token at their paths.
    let for_machine = machine_checks().skip(&["processes::see_mounts"]);
    for_machine.run(&machine).await;

    println!("passed:\n  {}", [contract.names(), for_machine.names()].concat().join("\n  "));
    Ok(())
}

fn machine_config(data_dir: &str) -> MachineConfig {
    let mut config = MachineConfig::new(data_dir);
    config.backends = CustomBackends::default().runtime(|data_dir| async move {
        Ok(Arc::new(ProcessRuntime::open(data_dir.join("processes"))?) as Arc<dyn Runtime>)
    });
    config
}

fn main() -> ExitCode {
    machine::main(|shutdown| async move {
        let args: Vec<String> = env::args().skip(1).collect();
        match args.as_slice() {
            [] => run_checks().await,
            [dir] if !dir.starts_with('-') => Ok(machine::run(machine_config(dir), shutdown).await?),
            [dir, flag] if flag == "--clean" => Ok(machine::clean(machine_config(dir)).await.map(drop)?),
            _ => Err("usage: custom_runtime [DATA_DIR [--clean]]".into()),
        }
    })
}

#[tokio::test]
async fn process_runtime_passes_contract_suite_and_machine_checks() {
    run_checks().await.unwrap();
}
