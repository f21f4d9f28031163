//! Tests of the whole kubelet against a fake API server and a fake runtime, with paused time.

pub(crate) mod api;
mod claims;
mod cleanup;
mod force_deletion;
mod full_disk;
mod graceful_shutdown;
mod idle_pods;
mod isolation;
mod limits;
mod logs;
mod malformed;
mod node_status;
mod ownership;
mod panics;
mod private_images;
mod readiness;
mod registration;
mod resizing;
mod resource_managers;
mod restart_all;
mod restarts;
mod sandbox;
mod server;
mod sidecars;
mod static_pods;
mod status_updates;
mod suspension;
mod traces;
mod volumes;

use std::{sync::Arc, time::Duration};

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use self::api::FakeApi;
use crate::{
    Clock, Config, Kubelet, PodFilesMode,
    runtime::fake::{FakeRuntime, Script},
    seam::{ContainerFilter, ContainerState, ContainerStatus, Runtime, SandboxFilter, StoragePlugin},
};

struct KubeletFixture {
    api: FakeApi,
    runtime: FakeRuntime,
    clock: Clock,
    shutdown: CancellationToken,
}

impl KubeletFixture {
    fn new() -> Self {
        let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().expect("a time"));
        let runtime = FakeRuntime::new(clock, vec!["10.1.0.0/24".parse().expect("a range")]);
        Self { api: FakeApi::new(clock), runtime, clock, shutdown: CancellationToken::new() }
    }

    /// Starts a kubelet. Cancelling the returned token stops it.
    fn start(&self) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        self.start_with(Config { files: PodFilesMode::Skip, ..Config::default() }, Vec::new())
    }

    fn start_with(
        &self,
        config: Config,
        drivers: Vec<Arc<dyn StoragePlugin>>,
    ) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        // Disable eviction thresholds, so that the host's disk usage cannot affect the test.
        let eviction_hard = "".parse().expect("no threshold");
        let config = Config { node_name: "n1".to_owned(), eviction_hard, ..config };
        let runtime: Arc<dyn Runtime> = Arc::new(self.runtime.clone());
        let agent = Kubelet::new(self.api.client(), runtime, drivers, self.clock, config)
            .expect("a valid configuration");
        let stop = self.shutdown.child_token();
        (stop.clone(), tokio::spawn(agent.run(stop)))
    }

    /// Waits until the pod satisfies `predicate`.
    async fn wait_for_pod(&self, name: &str, description: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        for _ in 0..6000 {
            if let Some(pod) = self.api.get("pods", "default", name).filter(|p| predicate(p)) {
                return pod;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!(
            "{name} never was {description}: {:#}",
            self.api.get("pods", "default", name).unwrap_or_default()
        );
    }

    async fn containers(&self) -> Vec<ContainerStatus> {
        self.runtime.containers(&ContainerFilter::default()).await.expect("containers")
    }
}

fn pod(name: &str, policy: &str, containers: Value) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"), "generation": 1},
        "spec": {"nodeName": "n1", "restartPolicy": policy, "terminationGracePeriodSeconds": 30, "containers": containers},
        "status": {"phase": "Pending"}
    })
}

fn phase(pod: &Value) -> &str {
    pod["status"]["phase"].as_str().unwrap_or_default()
}

fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let list = object["status"]["conditions"].as_array();
    list.into_iter().flatten().find(|c| c["type"] == kind).unwrap_or(&Value::Null)
}

#[tokio::test(start_paused = true)]
async fn node_registers_and_becomes_ready_immediately() {
    let cluster = KubeletFixture::new();
    cluster.start();
    tokio::time::sleep(Duration::from_millis(900)).await;
    let node = cluster.api.get("nodes", "", "n1").expect("the node");
    assert_eq!(condition(&node, "Ready")["status"], "True");
    assert_eq!(condition(&node, "Ready")["message"], "kubelet is posting ready status");
    assert_eq!(node["metadata"]["labels"]["kubernetes.io/hostname"], "n1");
    let lease = cluster.api.get("leases", "kube-node-lease", "n1").expect("the lease");
    let first = lease["spec"]["renewTime"].clone();
    tokio::time::sleep(Duration::from_secs(11)).await;
    let lease = cluster.api.get("leases", "kube-node-lease", "n1").expect("the lease");
    assert_ne!(lease["spec"]["renewTime"], first, "the lease is renewed");
}

#[tokio::test(start_paused = true)]
async fn pod_status_is_not_delayed_when_watch_precedes_patch_response() {
    let mut cluster = KubeletFixture::new();
    cluster.api.patch_delay = Duration::from_millis(5);
    cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    let started = tokio::time::Instant::now();
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
}

/// Pod admission uses labels that were added to the Node after the kubelet started.
#[tokio::test(start_paused = true)]
async fn admission_rejects_pod_with_mismatched_node_selector() {
    let cluster = KubeletFixture::new();
    cluster.start();
    tokio::time::sleep(Duration::from_millis(900)).await;
    let mut node = cluster.api.get("nodes", "", "n1").expect("the node");
    node["metadata"]["labels"]["disk"] = json!("ssd");
    cluster.api.put("nodes", node);
    for disk in ["ssd", "hdd"] {
        let mut pod = pod(disk, "Always", json!([{"name": "c", "image": "web"}]));
        pod["spec"]["nodeSelector"] = json!({"disk": disk});
        cluster.api.put("pods", pod);
    }
    cluster.wait_for_pod("ssd", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    let rejected = cluster.wait_for_pod("hdd", "refused", |p| phase(p) == "Failed").await;
    assert_eq!(rejected["status"]["reason"], "NodeAffinity");
}

#[tokio::test(start_paused = true)]
async fn extended_resource_capacity_becomes_allocatable() {
    let cluster = KubeletFixture::new();
    cluster.start();
    tokio::time::sleep(Duration::from_millis(900)).await;
    let mut node = cluster.api.get("nodes", "", "n1").expect("the node");
    node["status"]["capacity"]["example.com/dongle"] = json!("4");
    cluster.api.put("nodes", node);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let status = cluster.api.get("nodes", "", "n1").expect("the node")["status"].clone();
    assert_eq!(status["allocatable"]["example.com/dongle"], "4");
    assert!(status["allocatable"]["cpu"].is_string(), "{status}");
}

#[tokio::test(start_paused = true)]
async fn pod_runs_and_graceful_deletion_completes() {
    let cluster = KubeletFixture::new();
    cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    let ready = cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(phase(&ready), "Running");
    assert_eq!(ready["status"]["podIP"], "10.1.0.2");
    assert_eq!(ready["status"]["qosClass"], "BestEffort");
    let status = &ready["status"]["containerStatuses"][0];
    assert!(status["containerID"].as_str().is_some_and(|id| id.starts_with("fake://")), "{status}");
    assert_eq!(status["restartCount"], 0);
    cluster.api.delete("web", 30);
    for _ in 0..50 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(cluster.api.get("pods", "default", "web"), None, "the pod is gone from the API");
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(cluster.containers().await.is_empty(), "nothing is left in the runtime");
    assert!(cluster.runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes").is_empty());
}

#[tokio::test(start_paused = true)]
async fn crash_loop_backoff_grows_with_each_restart() {
    let cluster = KubeletFixture::new();
    let crash = Script { run_for: Some(Duration::from_secs(1)), exit_code: 3, ..Script::default() };
    cluster.runtime.script("crash", crash);
    cluster.start();
    cluster.api.put("pods", pod("bad", "Always", json!([{"name": "c", "image": "crash"}])));
    let state = |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"]["reason"].clone();
    let waiting = cluster.wait_for_pod("bad", "in back-off", |p| state(p) == "CrashLoopBackOff").await;
    let status = &waiting["status"]["containerStatuses"][0];
    assert_eq!(status["restartCount"], 1, "the first restart comes at once");
    assert_eq!(status["lastState"]["terminated"]["exitCode"], 3);
    let message = status["state"]["waiting"]["message"].as_str().unwrap_or_default();
    assert_eq!(message, "back-off 10s restarting failed container=c pod=bad_default(uid-bad)");
    let count = |n: i64| {
        move |p: &Value| {
            p["status"]["containerStatuses"][0]["restartCount"] == n && state(p) == "CrashLoopBackOff"
        }
    };
    let later = cluster.wait_for_pod("bad", "in longer back-off", count(2)).await;
    assert!(later.to_string().contains("back-off 20s"), "{later:#}");
}

#[tokio::test(start_paused = true)]
async fn succeeded_pod_is_not_restarted() {
    let cluster = KubeletFixture::new();
    let done = Script { run_for: Some(Duration::from_secs(1)), ..Script::default() };
    cluster.runtime.script("job", done);
    cluster.start();
    cluster.api.put("pods", pod("job", "Never", json!([{"name": "c", "image": "job"}])));
    let pod = cluster.wait_for_pod("job", "succeeded", |p| phase(p) == "Succeeded").await;
    assert_eq!(condition(&pod, "Ready")["reason"], "PodCompleted");
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["reason"], "Completed");
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(cluster.containers().await.len(), 1, "it is not started again");
}

#[tokio::test(start_paused = true)]
async fn restarted_kubelet_adopts_running_containers() {
    let cluster = KubeletFixture::new();
    let (stop, task) = cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    let before = cluster.containers().await;
    stop.cancel();
    task.await.expect("the agent ends");
    assert_eq!(cluster.containers().await, before, "the end of the agent touches nothing");
    // Start a second kubelet on the same runtime.
    cluster.start();
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(cluster.containers().await, before, "the container was adopted as it is");
    cluster.runtime.exit(&before[0].id, 1);
    cluster
        .wait_for_pod("web", "restarted", |p| {
            p["status"]["containerStatuses"][0]["restartCount"] == 1
                && condition(p, "Ready")["status"] == "True"
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn pod_deleted_while_kubelet_was_down_is_cleaned_up() {
    let cluster = KubeletFixture::new();
    let (stop, task) = cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    stop.cancel();
    task.await.expect("the agent ends");
    cluster.api.delete("web", 0);
    cluster.start();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(cluster.containers().await.is_empty());
    assert!(cluster.runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes").is_empty());
}

#[tokio::test(start_paused = true)]
async fn image_pull_failure_is_reported_and_retried() {
    let cluster = KubeletFixture::new();
    let broken = Script { pull_error: Some("no such image".to_owned()), ..Script::default() };
    cluster.runtime.script("gone", broken);
    cluster.start();
    cluster.api.put("pods", pod("p", "Always", json!([{"name": "c", "image": "gone"}])));
    let reason = |p: &Value| p["status"]["containerStatuses"][0]["state"]["waiting"]["reason"].clone();
    cluster.wait_for_pod("p", "ErrImagePull", |p| reason(p) == "ErrImagePull").await;
    cluster.wait_for_pod("p", "ImagePullBackOff", |p| reason(p) == "ImagePullBackOff").await;
    cluster.runtime.script("gone", Script::default());
    cluster.wait_for_pod("p", "running", |p| phase(p) == "Running").await;
    let reasons = cluster.api.event_reasons();
    for expected in ["Pulling", "Failed", "BackOff", "Pulled", "Created", "Started"] {
        assert!(reasons.iter().any(|r| r == expected), "{expected} is missing in {reasons:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn preloading_image_ends_image_pull_backoff() {
    let cluster = KubeletFixture::new();
    let broken = Script { pull_error: Some("no such image".to_owned()), ..Script::default() };
    cluster.runtime.script("late:1", broken);
    cluster.start();
    cluster.api.put("pods", pod("p", "Always", json!([{"name": "c", "image": "late:1"}])));
    // The image pull backoff allows the next pull only after 610 s.
    tokio::time::sleep(Duration::from_secs(400)).await;
    cluster.runtime.script("late:1", Script::default());
    cluster.runtime.images().pull("late:1", None).await.expect("the image");
    let loaded = tokio::time::Instant::now();
    cluster.wait_for_pod("p", "running", |p| phase(p) == "Running").await;
    assert!(loaded.elapsed() < Duration::from_secs(12), "{:?}", loaded.elapsed());
}

#[tokio::test(start_paused = true)]
async fn missing_image_pull_secret_emits_event_after_failed_pull_or_before_1_37() {
    for (is_1_35, fails, expected) in [(true, false, 1), (true, true, 1), (false, false, 0), (false, true, 1)]
    {
        let mut cluster = KubeletFixture::new();
        cluster.api.starts_at_1_35 = is_1_35;
        let pull_error = fails.then(|| "denied".to_owned());
        cluster.runtime.script("web:1", Script { pull_error, ..Script::default() });
        let config = Config { files: PodFilesMode::Skip, ..Config::default() };
        cluster.start_with(config, Vec::new());
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut object =
            pod("p", "Always", json!([{"name": "c", "image": "web:1", "imagePullPolicy": "Always"}]));
        object["spec"]["imagePullSecrets"] = json!([{"name": "gone"}]);
        cluster.api.put("pods", object);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.api.event_count("FailedToRetrieveImagePullSecret"), expected, "{is_1_35} {fails}");
    }
}

#[tokio::test(start_paused = true)]
async fn init_containers_run_sequentially_before_app_containers() {
    let cluster = KubeletFixture::new();
    let done = Script { run_for: Some(Duration::from_secs(1)), ..Script::default() };
    cluster.runtime.script("setup", done);
    cluster.start();
    let mut object = pod("p", "Always", json!([{"name": "c", "image": "web"}]));
    object["spec"]["initContainers"] =
        json!([{"name": "i1", "image": "setup"}, {"name": "i2", "image": "setup"}]);
    cluster.api.put("pods", object);
    cluster.wait_for_pod("p", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    let all = cluster.containers().await;
    let find = |name: &str| all.iter().find(|c| c.name == name).expect("a container");
    assert!(find("i1").finished_at <= find("i2").started_at);
    assert!(find("i2").finished_at <= find("c").started_at);
    assert_eq!(find("c").state, ContainerState::Running);
}
