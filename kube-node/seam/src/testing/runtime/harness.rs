//! The runtime under test, and the calls to it that many checks share.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::testing::rule::{Call, wait_until};
use crate::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerState, ContainerStatus, NamespaceMode, PodRef,
    Runtime, SandboxConfig, SandboxFilter, SandboxId, SandboxStatus,
};

const NAMESPACE: &str = "conformance";

/// The exit code of a process that was ended by `SIGKILL`.
pub(super) const KILLED_EXIT_CODE: i32 = 137;

/// The image and command of a test container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Workload {
    /// The name of an image that is present, as written in a pod spec.
    pub image: String,
    /// The executable and its arguments; if empty, the image's default command runs.
    pub command: Vec<String>,
}

/// The runtime under test and its test environment.
#[derive(Clone)]
pub struct RuntimeHarness {
    /// The runtime under test.
    pub runtime: Arc<dyn Runtime>,
    /// A log directory that both the runtime and the suite can access.
    pub logs: PathBuf,
    /// The parent of the pod cgroups; if empty, the runtime chooses.
    pub cgroup_parent: String,
    /// A workload that prints the line `up`, runs until it receives the stop signal, and exits with code 0.
    pub polite: Workload,
    /// A workload that prints the line `up` and keeps running, ignoring the stop signal.
    pub deaf: Workload,
    /// A workload that prints the line `up` and exits with code 3.
    pub exits: Workload,
    /// A workload that echoes every input line until it is killed.
    pub echoes: Workload,
    /// A workload whose command cannot be executed.
    pub broken: Workload,
    /// A command that copies standard input to standard output until EOF. Like all exec commands, it runs in
    /// a [`polite`](Self::polite) container.
    pub cat: Vec<String>,
    /// A command that prints the line `out` to standard output and the line `err` to standard error, and
    /// exits with code 5.
    pub fails: Vec<String>,
    /// A command that runs for at least ten minutes.
    pub lasts: Vec<String>,
    /// Whether the runtime can close a command's standard input. CRI runtimes with a streaming protocol older
    /// than `v5.channel.k8s.io` cannot.
    pub ends_input: bool,
}

impl std::fmt::Debug for RuntimeHarness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RuntimeHarness").field("logs", &self.logs).finish_non_exhaustive()
    }
}

impl RuntimeHarness {
    /// Creates a harness whose workloads are shell scripts. `shell` is the executable and the arguments
    /// before `-c`; `image` must provide that shell, `cat` and `sleep`.
    pub fn with_shell(runtime: Arc<dyn Runtime>, image: &str, shell: &[&str], logs: PathBuf) -> Self {
        let workload = |script| Workload { image: image.to_owned(), command: shell_command(shell, script) };
        Self {
            runtime,
            logs,
            cgroup_parent: String::new(),
            polite: workload("trap 'exit 0' TERM; echo up; while :; do sleep 0.05; done"),
            deaf: workload("trap '' TERM; echo up; while :; do sleep 0.05; done"),
            exits: workload("echo up; exit 3"),
            echoes: workload("while read line; do echo \"$line\"; done; while :; do sleep 1; done"),
            broken: Workload { image: image.to_owned(), command: vec!["/no/such/program".to_owned()] },
            cat: shell_command(shell, "cat"),
            fails: shell_command(shell, "echo out; echo err >&2; exit 5"),
            lasts: shell_command(shell, "sleep 1000"),
            ends_input: true,
        }
    }

    /// Returns the sandbox configuration for a test pod.
    pub(super) fn pod_config(&self, name: &str) -> SandboxConfig {
        let uid = format!("uid-{name}");
        let mut config = SandboxConfig {
            pod: PodRef { namespace: NAMESPACE.into(), name: name.into(), uid: uid.clone() },
            hostname: name.into(),
            log_dir: self.logs.join(name),
            labels: [("io.kubernetes.pod.uid".to_owned(), uid.clone()), ("app".into(), name.into())].into(),
            annotations: [("note".to_owned(), "any text: \u{fc} = {}".to_owned())].into(),
            ..SandboxConfig::default()
        };
        if !self.cgroup_parent.is_empty() {
            config.linux.cgroup_parent = format!("{}/pod{uid}", self.cgroup_parent);
        }
        config.linux.namespaces.pid = NamespaceMode::Container;
        config
    }

    pub(super) async fn run_pod(&self, name: &str) -> TestPod<'_> {
        let config = self.pod_config(name);
        let id = self.runtime.run_sandbox(&config).succeeds("`run_sandbox` succeeds").await;
        TestPod { harness: self, id, config }
    }

    /// Removes the sandboxes that a failed check has left behind.
    pub(super) async fn remove_all(&self) {
        for sandbox in self.sandboxes(&SandboxFilter::default()).await {
            if sandbox.pod.namespace == NAMESPACE {
                self.remove_sandbox(&sandbox.id).await;
            }
        }
    }

    /// Asserts that the runtime has no sandboxes or containers left.
    pub(super) async fn assert_empty(&self) {
        assert_eq!(self.sandboxes(&SandboxFilter::default()).await, [], "no sandbox is left behind");
        assert_eq!(self.containers(&ContainerFilter::default()).await, [], "no container is left behind");
    }
}

// These call the runtime's method of the same name, and panic with the broken rule if it fails.
impl RuntimeHarness {
    pub(super) async fn sandboxes(&self, filter: &SandboxFilter) -> Vec<SandboxStatus> {
        self.runtime.sandboxes(filter).succeeds("`sandboxes` succeeds with any filter").await
    }

    pub(super) async fn stop_sandbox(&self, id: &SandboxId) {
        self.runtime.stop_sandbox(id).succeeds("`stop_sandbox` succeeds, and is idempotent").await;
    }

    pub(super) async fn remove_sandbox(&self, id: &SandboxId) {
        self.runtime.remove_sandbox(id).succeeds("`remove_sandbox` succeeds, and is idempotent").await;
    }

    pub(super) async fn containers(&self, filter: &ContainerFilter) -> Vec<ContainerStatus> {
        self.runtime.containers(filter).succeeds("`containers` succeeds with any filter").await
    }

    pub(super) async fn start_container(&self, id: &ContainerId) {
        self.runtime.start_container(id).succeeds("`start_container` starts a created container").await;
    }

    pub(super) async fn stop_container(&self, id: &ContainerId, grace: Duration) {
        let stop = self.runtime.stop_container(id, grace, None);
        stop.succeeds("`stop_container` succeeds, and is idempotent").await;
    }

    pub(super) async fn remove_container(&self, id: &ContainerId) {
        self.runtime.remove_container(id).succeeds("`remove_container` succeeds, and is idempotent").await;
    }
}

/// A pod sandbox created by the test suite.
pub(super) struct TestPod<'a> {
    pub(super) harness: &'a RuntimeHarness,
    pub(super) id: SandboxId,
    pub(super) config: SandboxConfig,
}

impl TestPod<'_> {
    pub(super) async fn status(&self) -> Option<SandboxStatus> {
        let filter = SandboxFilter { id: Some(self.id.clone()), ..SandboxFilter::default() };
        self.harness.sandboxes(&filter).await.pop()
    }

    pub(super) async fn ips(&self) -> Vec<IpAddr> {
        self.status().await.expect("a sandbox is listed until it is removed").ips
    }

    /// Returns the configuration for a container that runs `workload`.
    pub(super) async fn config(&self, name: &str, workload: &Workload) -> ContainerConfig {
        let images = self.harness.runtime.images();
        let image = images.status(&workload.image).succeeds("`ImageService::status` succeeds").await;
        let image = image.unwrap_or_else(|| panic!("the suite needs the image {}", workload.image));

        let mut config = ContainerConfig {
            name: name.into(),
            image: image.id,
            user_image: workload.image.clone(),
            command: workload.command.clone(),
            log_path: format!("{name}/0.log").into(),
            labels: [("io.kubernetes.container.name".to_owned(), name.to_owned())].into(),
            annotations: [("hash".to_owned(), "{\"a\": 1}".to_owned())].into(),
            ..ContainerConfig::default()
        };
        config.linux.security.namespaces.pid = NamespaceMode::Container;
        config
    }

    pub(super) async fn create(&self, name: &str, workload: &Workload) -> ContainerId {
        let config = self.config(name, workload).await;
        self.create_with(&config).await
    }

    pub(super) async fn create_with(&self, config: &ContainerConfig) -> ContainerId {
        let create = self.harness.runtime.create_container(&self.id, config, &self.config);
        create.succeeds("`create_container` succeeds in a ready sandbox").await
    }

    /// Creates and starts a container.
    pub(super) async fn run(&self, name: &str, workload: &Workload) -> ContainerId {
        let id = self.create(name, workload).await;
        self.harness.start_container(&id).await;
        id
    }

    /// Runs a container like [`run`](Self::run), and waits until its workload logs the line `up`.
    pub(super) async fn run_until_up(&self, name: &str, workload: &Workload) -> ContainerId {
        let id = self.run(name, workload).await;
        let log = self.container(&id).await.log_path;

        let rule = format!("output is logged as `TIME stdout F up` in {}", log.display());
        wait_until(&rule, || async {
            std::fs::read_to_string(&log).is_ok_and(|text| text.contains(" stdout F up\n"))
        })
        .await;
        id
    }

    /// Returns whether `create_container` also starts the container, as in a runtime that keeps the default
    /// `start_container`.
    pub(super) async fn starts_on_create(&self) -> bool {
        // Only that default accepts a container that does not exist.
        let unknown = ContainerId("none".into());
        let started =
            self.harness.runtime.start_container(&unknown).in_time("`start_container` returns").await;
        if started.is_err() {
            return false;
        }

        let id = self.create("unstarted", &self.harness.polite).await;
        let state = self.container(&id).await.state;
        self.harness.remove_container(&id).await;
        state == ContainerState::Running
    }

    /// Returns a filter that matches this pod's containers.
    pub(super) fn container_filter(&self) -> ContainerFilter {
        ContainerFilter { sandbox: Some(self.id.clone()), ..ContainerFilter::default() }
    }

    pub(super) async fn containers(&self) -> Vec<ContainerStatus> {
        self.harness.containers(&self.container_filter()).await
    }

    pub(super) async fn container(&self, id: &ContainerId) -> ContainerStatus {
        let found = self.harness.containers(&ContainerFilter::by_id(id.clone())).await.pop();
        found.unwrap_or_else(|| panic!("a container is listed until it is removed: {id}"))
    }

    /// Waits for a container to exit and returns its status.
    pub(super) async fn wait_for_exit(&self, id: &ContainerId) -> ContainerStatus {
        wait_until("a container whose process has ended is listed as exited", || async {
            self.container(id).await.state == ContainerState::Exited
        })
        .await;
        self.container(id).await
    }

    /// Removes the sandbox, and checks that it is gone with its containers.
    pub(super) async fn remove(self) {
        self.harness.remove_sandbox(&self.id).await;
        assert_eq!(self.status().await, None, "a removed sandbox is not listed");
        assert_eq!(self.containers().await, [], "`remove_sandbox` removes the sandbox's containers");
    }
}

/// Returns the command that runs `script` in `shell`.
fn shell_command(shell: &[&str], script: &str) -> Vec<String> {
    shell.iter().copied().chain(["-c", script]).map(str::to_owned).collect()
}
