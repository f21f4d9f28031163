//! Tests of recovery from panics of pod workers and probes.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use super::{isolation::MinimalRuntime, *};

#[tokio::test(start_paused = true)]
async fn pod_worker_restarts_after_panic() {
    let cluster = KubeletFixture::new();
    let panics_left = Arc::<AtomicU32>::default();
    let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    let runtime = Arc::new(MinimalRuntime(cluster.runtime.clone(), Arc::clone(&panics_left)));
    let agent = Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config);
    tokio::spawn(agent.expect("a valid configuration").run(cluster.shutdown.child_token()));
    let ready = |p: &Value| condition(p, "Ready")["status"] == "True";

    // Two panics before the pod runs cause backoffs of 10 s and 20 s.
    panics_left.store(2, SeqCst);
    let started = tokio::time::Instant::now();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", ready).await;
    assert_eq!(started.elapsed().as_secs(), 30);

    // A panic while the pod runs does not affect its container, and the restarted worker handles changes made
    // in the meantime.
    let before = cluster.containers().await;
    panics_left.store(1, SeqCst);
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!((panics_left.load(SeqCst), cluster.containers().await), (0, before));
    panics_left.store(1, SeqCst);
    cluster.api.delete("web", 30);
    tokio::time::sleep(Duration::from_secs(400)).await;
    assert_eq!((cluster.api.get("pods", "default", "web"), cluster.containers().await), (None, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn probe_restarts_after_panic() {
    let cluster = KubeletFixture::new();
    let panics_left = Arc::<AtomicU32>::default();
    let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    let runtime = Arc::new(MinimalRuntime(cluster.runtime.clone(), Arc::clone(&panics_left)));
    let agent = Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config);
    tokio::spawn(agent.expect("a valid configuration").run(cluster.shutdown.child_token()));

    let probe = json!({"exec": {"command": ["panic"]}, "initialDelaySeconds": 10});
    cluster
        .api
        .put("pods", pod("web", "Always", json!([{"name": "c", "image": "web", "readinessProbe": probe}])));
    tokio::time::sleep(Duration::from_secs(9)).await;
    panics_left.store(1, SeqCst);

    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(cluster.api.event_count("Unhealthy"), 1);
}
