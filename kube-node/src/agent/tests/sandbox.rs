//! Tests of sandboxes that die early or cannot be created.

use futures::StreamExt;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::*;
use crate::seam::{RuntimeEventKind, SandboxId, SandboxState, SandboxStatus};

impl KubeletFixture {
    async fn sandboxes(&self) -> Vec<SandboxStatus> {
        self.runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes")
    }

    /// Stops every sandbox as soon as it is ready, and records each creation time in seconds.
    fn kill_sandboxes(&self) -> (Arc<Mutex<Vec<i64>>>, JoinHandle<()>) {
        let created_at = Arc::new(Mutex::new(Vec::new()));
        let runtime = self.runtime.clone();
        let log = Arc::clone(&created_at);
        let started = self.clock.now();
        let mut events = runtime.events();
        let killer = tokio::spawn(async move {
            while let Some(event) = events.next().await {
                let RuntimeEventKind::SandboxChanged(id) = event.kind else { continue };
                let found = runtime.sandboxes(&SandboxFilter { id: Some(id), ..Default::default() }).await;
                for ready in found.expect("sandboxes").iter().filter(|s| s.state == SandboxState::Ready) {
                    log.lock().push(ready.created_at.duration_since(started).as_secs());
                    kill(&runtime, &ready.id).await;
                }
            }
        });
        (created_at, killer)
    }
}

async fn kill(runtime: &FakeRuntime, id: &SandboxId) {
    runtime.stop_sandbox(id).await.expect("it stops");
}

#[tokio::test(start_paused = true)]
async fn crashing_sandbox_is_recreated_with_exponential_backoff() {
    let cluster = KubeletFixture::new();
    let (created_at, killer) = cluster.kill_sandboxes();
    cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(*created_at.lock(), [0, 0, 10], "once at once, then after 10 s");
    tokio::time::sleep(Duration::from_secs(1185)).await;
    assert_eq!(*created_at.lock(), [0, 0, 10, 30, 70, 150, 310, 610, 910], "doubling to 5 min");
    assert_eq!(cluster.api.event_count("SandboxChanged"), 8, "every time but the first");
    assert_eq!(cluster.sandboxes().await.len(), 1, "the dead ones do not pile up");
    killer.abort();
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    // The backoff resets after a sandbox has run long enough.
    tokio::time::sleep(Duration::from_secs(700)).await;
    let died = cluster.clock.now();
    for old in cluster.sandboxes().await {
        kill(&cluster.runtime, &old.id).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let sandboxes = cluster.sandboxes().await;
    let is_new = |s: &SandboxStatus| s.created_at >= died && s.state == SandboxState::Ready;
    assert!(sandboxes.iter().any(is_new), "{sandboxes:#?}");
}

#[tokio::test(start_paused = true)]
async fn failed_sandbox_creation_is_retried_every_ten_seconds() {
    let mut cluster = KubeletFixture::new();
    // The pod CIDR has room for only one pod.
    cluster.runtime = FakeRuntime::new(cluster.clock, vec!["10.1.0.0/30".parse().expect("a range")]);
    cluster.start();
    cluster.api.put("pods", pod("first", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("first", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    cluster.api.put("pods", pod("second", "Always", json!([{"name": "c", "image": "web"}])));
    tokio::time::sleep(Duration::from_secs(65)).await;
    assert_eq!(cluster.api.event_count("FailedCreatePodSandBox"), 7, "at 0, 10, 20, 30, 40, 50 and 60 s");
    let explains =
        |p: &Value| condition(p, "PodReadyToStartContainers")["message"] == "no pod sandbox exists";
    cluster.wait_for_pod("second", "an explanation", explains).await;
    cluster.api.delete("first", 0);
    let freed = tokio::time::Instant::now();
    cluster.wait_for_pod("second", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert!(freed.elapsed() < Duration::from_secs(12), "{:?}", freed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn pod_in_sandbox_backoff_is_deleted_immediately() {
    let cluster = KubeletFixture::new();
    let (created_at, _killer) = cluster.kill_sandboxes();
    cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    tokio::time::sleep(Duration::from_secs(100)).await;
    let before = created_at.lock().len();
    cluster.api.delete("web", 30);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.api.get("pods", "default", "web"), None);
    assert!(cluster.sandboxes().await.is_empty());
    assert_eq!(created_at.lock().len(), before);
}

#[tokio::test(start_paused = true)]
async fn sandbox_failure_without_network_is_recorded_as_network_not_ready() {
    let mut cluster = KubeletFixture::new();
    // The pod CIDR has room for only one pod.
    cluster.runtime = FakeRuntime::new(cluster.clock, vec!["10.1.0.0/30".parse().expect("a range")]);
    cluster.runtime.forget_pod_cidrs();
    cluster.start();
    for name in ["first", "second"] {
        cluster.api.put("pods", pod(name, "Always", json!([{"name": "c", "image": "web"}])));
    }
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert_eq!(
        ["NetworkNotReady", "FailedCreatePodSandBox"].map(|reason| cluster.api.event_count(reason)),
        [1, 0]
    );
}

#[tokio::test(start_paused = true)]
async fn missing_cluster_dns_is_recorded_for_pod_and_node() {
    for (policy, server, expected) in
        [("ClusterFirst", "", 2), ("ClusterFirst", "10.96.0.10", 0), ("Default", "", 0)]
    {
        let cluster = KubeletFixture::new();
        let dir = tempfile::tempdir().expect("a directory");
        let root_dir = dir.path().join("root");
        let log_dir = dir.path().join("logs");
        let cluster_dns = server.parse().into_iter().collect();
        cluster.start_with(Config { root_dir, log_dir, cluster_dns, ..Config::default() }, Vec::new());
        let mut object = pod("web", "Always", json!([{"name": "c", "image": "web"}]));
        object["spec"]["dnsPolicy"] = json!(policy);
        cluster.api.put("pods", object);
        cluster.wait_for_pod("web", "running", |pod| phase(pod) == "Running").await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.api.event_count("MissingClusterDNS"), expected, "{policy} {server}");
    }
}
