//! What the API server is told of a pod, and when.

use super::*;
use crate::runtime::fake::Command;

/// Phase and state of the container, for each change of a pod.
fn told(cluster: &Cluster, name: &str) -> Vec<String> {
    let words = |pod: &Value| {
        let state = pod["status"]["containerStatuses"][0]["state"].as_object().into_iter().flatten();
        state.fold(phase(pod).to_owned(), |words, (state, _)| format!("{words} {state}"))
    };
    cluster.api.history(name).iter().map(words).collect()
}

/// A cluster with a pod whose container takes so long to start and to stop.
fn with_pod(takes: Duration) -> Cluster {
    let (cluster, hook) = (Cluster::new(), vec!["prepare".to_owned()]);
    let commands = [(hook.clone(), Command { takes, ..Command::default() })].into();
    cluster.runtime.script("web", Script { commands, stop_takes: takes, ..Script::default() });
    let lifecycle = json!({"postStart": {"exec": {"command": hook}}});
    cluster
        .api
        .put("pods", pod("web", "Always", json!([{"name": "c", "image": "web", "lifecycle": lifecycle}])));
    cluster
}

/// Deletes the pod as a server does, which counts that as a change of what is wanted.
fn delete(cluster: &Cluster) {
    cluster.api.delete("web", 30);
    cluster.api.respec("web", |_| {});
}

#[tokio::test(start_paused = true)]
async fn a_quick_start_and_a_quick_end_are_one_change_each() {
    let cluster = with_pod(Duration::from_millis(300));
    cluster.start();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(told(&cluster, "web"), ["Pending", "Running running"]);
    delete(&cluster);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(told(&cluster, "web")[4..], ["Succeeded terminated"; 2], "and its removal");
}

#[tokio::test(start_paused = true)]
async fn a_slow_start_and_a_slow_end_are_told_while_they_last() {
    let cluster = with_pod(Duration::from_secs(10));
    cluster.start();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(told(&cluster, "web"), ["Pending", "Pending waiting"]);
    let ready = cluster.until("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(ready["status"]["startTime"], "2026-01-01T00:00:00Z");
    delete(&cluster);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.api.get("pods", "default", "web").unwrap()["status"]["observedGeneration"], 2);
}

#[tokio::test(start_paused = true)]
async fn reports_go_on_while_the_watch_is_late() {
    let mut cluster = with_pod(Duration::from_secs(2));
    cluster.api.watches_after = Duration::from_secs(100);
    cluster.start();
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(told(&cluster, "web"), ["Pending", "Pending waiting", "Running running"]);
    tokio::time::sleep(Duration::from_secs(500)).await;
    assert_eq!(told(&cluster, "web").len(), 3, "old news change nothing");
}
