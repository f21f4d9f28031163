//! Tests of pods that are deleted or terminal in the API server while their containers still run.

use super::*;
use crate::seam::{PodRef, SandboxConfig};

const GPU: &str = "example.com/gpu";

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

impl KubeletFixture {
    /// Returns the start and finish times of the container with this image.
    async fn container_times(&self, image: &str) -> (Option<jiff::Timestamp>, Option<jiff::Timestamp>) {
        let all = self.containers().await;
        all.iter().find(|c| c.image == image).map_or((None, None), |c| (c.started_at, c.finished_at))
    }
}

#[tokio::test(start_paused = true)]
async fn force_deleted_pod_holds_host_port_until_container_exits() {
    let cluster = KubeletFixture::new();
    cluster.runtime.script("old", Script { stop_takes: Duration::from_secs(2), ..Script::default() });
    cluster.start();
    let on_port = |name: &str| {
        let ports = json!([{"containerPort": 80, "hostPort": 80}]);
        pod(name, "Always", json!([{"name": "c", "image": name, "ports": ports}]))
    };
    cluster.api.put("pods", on_port("old"));
    cluster.wait_for_pod("old", "ready", is_ready).await;
    cluster.api.delete("old", 0);
    cluster.api.put("pods", on_port("next"));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let times = [cluster.container_times("old").await.1, cluster.container_times("next").await.0];
    assert_eq!(times, [None, None], "the old one has not ended, and the next one not begun");
    assert_eq!(cluster.api.event_count("Waiting"), 1);
    cluster.wait_for_pod("next", "ready", is_ready).await;
}

#[tokio::test(start_paused = true)]
async fn waiting_pod_with_a_leftover_sandbox_is_no_orphan() {
    let cluster = KubeletFixture::new();
    cluster.runtime.script("old", Script { stop_takes: Duration::from_secs(2), ..Script::default() });
    let config =
        Config { relist: Duration::from_millis(100), files: PodFilesMode::Skip, ..Config::default() };
    cluster.start_with(config, Vec::new());
    let on_port = |name: &str| {
        let ports = json!([{"containerPort": 80, "hostPort": 80}]);
        pod(name, "Always", json!([{"name": "c", "image": name, "ports": ports}]))
    };
    cluster.api.put("pods", on_port("old"));
    cluster.wait_for_pod("old", "ready", is_ready).await;
    cluster.api.delete("old", 0);
    cluster.api.put("pods", on_port("next"));
    tokio::time::sleep(Duration::from_millis(200)).await;

    let leftover = PodRef { namespace: "default".into(), name: "next".into(), uid: "uid-next".into() };
    let sandbox = SandboxConfig { pod: leftover, ..SandboxConfig::default() };
    cluster.runtime.run_sandbox(&sandbox).await.expect("a sandbox");
    tokio::time::sleep(Duration::from_secs(1)).await;

    let times = [cluster.container_times("old").await.1, cluster.container_times("next").await.0];
    assert_eq!(times, [None, None], "the old one has not ended, and the next one not begun");
    let sandboxes = cluster.runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes");
    assert!(sandboxes.iter().any(|sandbox| sandbox.pod.uid == "uid-next"));
    cluster.wait_for_pod("next", "ready", is_ready).await;
}

/// The device plugin is gone, so the next pod is rejected as soon as device allocation is attempted.
#[tokio::test(start_paused = true)]
async fn force_deleted_pod_holds_device_until_container_exits() {
    let cluster = KubeletFixture::new();
    let root = tempfile::tempdir().expect("a directory");
    let grant =
        json!({"resource": GPU, "ids": ["0"], "envs": [], "mounts": [], "devices": [], "annotations": {}});
    let checkpoint = json!({"resources": [GPU], "grants": {"uid-old": {"c": [grant]}}});
    std::fs::create_dir(root.path().join("device-plugins")).expect("made");
    std::fs::write(root.path().join("device-plugins/devices.json"), checkpoint.to_string()).expect("written");
    cluster.runtime.script("old", Script { stop_takes: Duration::from_secs(2), ..Script::default() });
    let with_device = |name: &str| {
        pod(name, "Always", json!([{"name": "c", "image": name, "resources": {"limits": {GPU: "1"}}}]))
    };
    let mut old = with_device("old");
    old["status"]["startTime"] = json!("2025-12-31T00:00:00Z");
    cluster.api.put("pods", old);
    let config = Config { root_dir: root.path().to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    cluster.start_with(config, Vec::new());
    cluster.wait_for_pod("old", "ready", is_ready).await;
    let is_rejected = |p: &Value| p["status"]["reason"] == "UnexpectedAdmissionError";
    cluster.api.put("pods", with_device("early"));
    cluster.wait_for_pod("early", "refused for a pod that runs", is_rejected).await;

    cluster.api.delete("old", 0);
    cluster.api.put("pods", with_device("next"));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let next = cluster.api.get("pods", "default", "next").expect("a pod");
    assert_eq!((phase(&next), cluster.container_times("old").await.1), ("Pending", None));
    cluster.wait_for_pod("next", "looked at", is_rejected).await;
    assert!(
        cluster.containers().await.iter().all(|c| c.state == ContainerState::Exited),
        "the old one has ended"
    );
}

/// A controller may mark a pod as failed when it considers the node lost, although the node later returns.
#[tokio::test(start_paused = true)]
async fn pod_marked_failed_externally_is_terminated() {
    let cluster = KubeletFixture::new();
    cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    let mut pod = cluster.wait_for_pod("web", "ready", is_ready).await;
    pod["status"]["phase"] = json!("Failed");
    pod["status"]["reason"] = json!("NodeLost");
    cluster.api.put("pods", pod);
    let has_ended = |p: &Value| p["status"]["containerStatuses"][0]["state"]["terminated"].is_object();
    let pod = cluster.wait_for_pod("web", "ended", has_ended).await;
    assert_eq!((phase(&pod), &pod["status"]["reason"]), ("Failed", &json!("NodeLost")));
}
