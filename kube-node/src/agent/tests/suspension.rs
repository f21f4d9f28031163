//! Tests of pods that stop with their node, and run again.

use std::path::PathBuf;

use kube_node_seam::testing::FakeStorage;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::*;
use crate::{ShutdownGrace, ShutdownPolicy, ShutdownSwitch, stop_pods};

/// A node with pod files, whose kubelet suspends its pods.
struct Node {
    cluster: KubeletFixture,
    driver: Arc<FakeStorage>,
    dir: TempDir,
}

/// One run of the kubelet.
struct Boot {
    switch: ShutdownSwitch,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

impl Boot {
    async fn end(self) {
        self.stop.cancel();
        self.task.await.expect("no panic");
    }
}

impl Node {
    fn new() -> Self {
        let (cluster, driver, dir) = volumes::cluster();
        // A simulated container without output has no log directory, where its interruption is recorded.
        let logs = vec!["started".to_owned()];
        cluster
            .runtime
            .script("slow", Script { stop_takes: Duration::from_secs(5), logs, ..Script::default() });
        Self { cluster, driver, dir }
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join("root")
    }

    fn boot(&self) -> Boot {
        let config = Config {
            node_name: "n1".to_owned(),
            root_dir: self.root(),
            log_dir: self.dir.path().join("logs"),
            eviction_hard: "".parse().expect("no threshold"),
            shutdown_grace: ShutdownGrace::each(Duration::from_secs(20)),
            shutdown_policy: ShutdownPolicy::Suspend,
            ..Config::default()
        };
        let KubeletFixture { api, runtime, clock, shutdown } = &self.cluster;
        let kubelet =
            Kubelet::new(api.client(), Arc::new(runtime.clone()), vec![self.driver.clone()], *clock, config);

        let switch = ShutdownSwitch::default();
        let kubelet = kubelet.expect("valid").with_shutdown_source(Arc::new(switch.clone()));
        let stop = shutdown.child_token();
        Boot { switch, task: tokio::spawn(kubelet.run(stop.clone())), stop }
    }

    async fn run(&self, pod: Value) {
        let name = pod["metadata"]["name"].as_str().expect("a name").to_owned();
        self.cluster.api.put("pods", pod);
        self.cluster.wait_for_pod(&name, "ready", is_ready).await;
    }

    /// Runs one pod for each restart policy. Their containers exit with 0, five seconds after the stop signal.
    async fn run_each_policy(&self) {
        for policy in ["Always", "OnFailure", "Never"] {
            let mounts = json!([{"name": "scratch", "mountPath": "/scratch"}]);
            let mut pod =
                pod(policy, policy, json!([{"name": "c", "image": "slow", "volumeMounts": mounts}]));
            pod["spec"]["volumes"] = json!([{"name": "scratch", "emptyDir": {}}]);
            self.run(pod).await;
        }
        std::fs::write(self.scratch_file(), "kept").expect("an emptyDir");
    }

    fn scratch_file(&self) -> PathBuf {
        self.root().join("pods/uid-Always/volumes/kubernetes.io~empty-dir/scratch/file")
    }

    async fn assert_restart_policies_are_followed(&self) {
        for (name, exit_code) in [("Always", 0), ("OnFailure", 143)] {
            let has_restarted = |pod: &Value| is_ready(pod) && container(pod)["restartCount"] == 1;
            let pod = self.cluster.wait_for_pod(name, "ready again", has_restarted).await;
            assert_eq!(container(&pod)["lastState"]["terminated"]["exitCode"], exit_code, "{name}");
        }
        assert!(self.scratch_file().exists());

        let pod = self.cluster.wait_for_pod("Never", "failed", |pod| phase(pod) == "Failed").await;
        assert_eq!(container(&pod)["state"]["terminated"]["exitCode"], 143);
        assert_eq!(condition(&pod, "DisruptionTarget")["reason"], "TerminationByKubelet");
    }

    async fn stop_without_kubelet(&self, max_seconds: u64) {
        let runtime: Arc<dyn Runtime> = Arc::new(self.cluster.runtime.clone());
        let sandboxes = runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes");
        stop_pods(&runtime, &sandboxes, Duration::from_secs(max_seconds)).await.expect("stopped");
    }

    async fn has_running_container(&self) -> bool {
        self.cluster.containers().await.iter().any(|container| container.state == ContainerState::Running)
    }
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

fn container(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

#[tokio::test(start_paused = true)]
async fn suspended_pods_stay_stopped_and_follow_restart_policy_after_reboot() {
    let node = Node::new();
    let boot = node.boot();
    node.run_each_policy().await;

    let started = Instant::now();
    tokio::join!(boot.switch.begin(), async {
        node.cluster.wait_for_pod("Always", "unready", |pod| !is_ready(pod)).await;
        assert!(node.has_running_container().await, "traffic leaves during the grace period");
    });
    assert_eq!(started.elapsed().as_secs(), 5);

    node.cluster.api.put("pods", pod("late", "Always", json!([{"name": "c", "image": "web"}])));
    sleep(Duration::from_secs(90)).await;
    assert!(!node.has_running_container().await);

    boot.end().await;
    node.boot();
    node.assert_restart_policies_are_followed().await;
    node.cluster.wait_for_pod("late", "ready", is_ready).await;
}

#[tokio::test(start_paused = true)]
async fn suspended_pods_run_again_after_cancelled_shutdown() {
    let node = Node::new();
    let boot = node.boot();
    node.run_each_policy().await;

    tokio::join!(boot.switch.begin(), async {
        sleep(Duration::from_secs(1)).await;
        boot.switch.call_off().await;
    });
    node.assert_restart_policies_are_followed().await;
}

#[tokio::test(start_paused = true)]
async fn suspended_pod_releases_persistent_volume_until_it_runs_again() {
    let node = Node::new();
    let boot = node.boot();
    node.run(volumes::pod_with_pvc("db")).await;

    boot.switch.begin().await;
    assert!(node.driver.published().is_empty());

    boot.switch.call_off().await;
    node.cluster.wait_for_pod("db", "ready again", is_ready).await;
    assert_eq!(node.driver.published().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn pods_stopped_without_kubelet_follow_restart_policy() {
    let node = Node::new();
    let boot = node.boot();
    node.run_each_policy().await;
    boot.end().await;

    node.stop_without_kubelet(120).await;
    assert!(!node.has_running_container().await);

    node.boot();
    node.assert_restart_policies_are_followed().await;
}

/// Returns the seconds after which each container ends, if the pods are stopped without a kubelet.
async fn offline_stop_times(max_seconds: u64) -> [i64; 4] {
    let node = Node::new();
    let boot = node.boot();

    let hook = json!({"preStop": {"sleep": {"seconds": 10}}});
    let mut app = pod("app", "Always", json!([{"name": "app", "image": "slow", "lifecycle": hook}]));
    let sidecar = |name| json!({"name": name, "image": "slow", "restartPolicy": "Always", "lifecycle": hook});
    app["spec"]["initContainers"] = json!([sidecar("first"), sidecar("second")]);
    node.run(app).await;

    let mut critical = pod("critical", "Always", json!([{"name": "critical", "image": "slow"}]));
    critical["spec"]["priority"] = json!(2_000_000_000);
    node.run(critical).await;
    boot.end().await;

    let started = node.cluster.clock.now();
    node.stop_without_kubelet(max_seconds).await;

    let containers = node.cluster.containers().await;
    ["app", "second", "first", "critical"].map(|name| {
        let container = containers.iter().find(|container| container.name == name).expect("a container");
        container.finished_at.expect("an exit").duration_since(started).as_secs()
    })
}

#[tokio::test(start_paused = true)]
async fn stop_without_kubelet_runs_hooks_then_stops_sidecars_and_critical_pods() {
    assert_eq!(offline_stop_times(120).await, [15, 20, 25, 30]);

    // As in a deletion, each container gets two seconds after the end of the grace period.
    assert_eq!(offline_stop_times(3).await, [5, 7, 9, 12]);
}
