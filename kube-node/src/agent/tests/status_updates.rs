//! Tests of which pod status updates reach the API server, and when.

use super::*;
use crate::runtime::fake::Command;

/// Returns the phase and container state of each version of a pod.
fn status_history(cluster: &KubeletFixture, name: &str) -> Vec<String> {
    let summary = |pod: &Value| {
        let state = pod["status"]["containerStatuses"][0]["state"].as_object().into_iter().flatten();
        state.fold(phase(pod).to_owned(), |summary, (state, _)| format!("{summary} {state}"))
    };
    cluster.api.history(name).iter().map(summary).collect()
}

/// Creates a fixture with a pod whose container takes `delay` to start and to stop.
fn with_pod(delay: Duration) -> KubeletFixture {
    let cluster = KubeletFixture::new();
    let hook = vec!["prepare".to_owned()];
    let commands = [(hook.clone(), Command { takes: delay, ..Command::default() })].into();
    cluster.runtime.script("web", Script { commands, stop_takes: delay, ..Script::default() });
    let lifecycle = json!({"postStart": {"exec": {"command": hook}}});
    cluster
        .api
        .put("pods", pod("web", "Always", json!([{"name": "c", "image": "web", "lifecycle": lifecycle}])));
    cluster
}

/// Deletes the pod and increments its generation, as the API server does.
fn delete(cluster: &KubeletFixture) {
    cluster.api.delete("web", 30);
    cluster.api.update_pod_spec("web", |_| {});
}

#[tokio::test(start_paused = true)]
async fn fast_pod_start_and_stop_cause_one_status_update_each() {
    let cluster = with_pod(Duration::from_millis(300));
    cluster.start();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(status_history(&cluster, "web"), ["Pending", "Running running"]);
    delete(&cluster);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(status_history(&cluster, "web")[4..], ["Succeeded terminated"; 2], "and its removal");
}

#[tokio::test(start_paused = true)]
async fn slow_pod_start_and_stop_report_intermediate_status() {
    let cluster = with_pod(Duration::from_secs(10));
    cluster.start();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(status_history(&cluster, "web"), ["Pending", "Pending waiting"]);
    let ready = cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(ready["status"]["startTime"], "2026-01-01T00:00:00Z");
    delete(&cluster);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.api.get("pods", "default", "web").unwrap()["status"]["observedGeneration"], 2);
}

#[tokio::test(start_paused = true)]
async fn status_updates_continue_while_watch_lags() {
    let mut cluster = with_pod(Duration::from_secs(2));
    cluster.api.watch_delay = Duration::from_secs(100);
    cluster.start();
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(status_history(&cluster, "web"), ["Pending", "Pending waiting", "Running running"]);
    tokio::time::sleep(Duration::from_secs(500)).await;
    assert_eq!(status_history(&cluster, "web").len(), 3, "old news change nothing");
}
