//! Containers that the kubelet restarts by itself, and what is told meanwhile.

use super::*;

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

/// Whoever changes the image of a ready pod and then looks finds it ready, as with upstream's kubelet, which tells nothing in between.
#[tokio::test(start_paused = true)]
async fn a_pod_with_another_image_stays_ready_whatever_its_restart_policy() {
    for policy in ["Always", "Never"] {
        let cluster = Cluster::new();
        cluster.start();
        cluster.api.put("pods", pod("web", policy, json!([{"name": "c", "image": "one"}])));
        cluster.until("web", "ready", is_ready).await;
        let before = cluster.api.history("web").len();
        cluster.api.respec("web", |spec| spec["containers"][0]["image"] = json!("two"));
        let is_new = |p: &Value| p["status"]["containerStatuses"][0]["image"] == "two" && is_ready(p);
        let pod = cluster.until("web", "ready with the other image", is_new).await;
        assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 1);
        assert_eq!(pod["status"]["observedGeneration"], 2);
        let unready = cluster
            .api
            .history("web")
            .into_iter()
            .skip(before)
            .find(|p| !is_ready(p) || phase(p) != "Running");
        assert_eq!(unready, None, "{policy}");
        tokio::time::sleep(Duration::from_secs(30)).await;
        let reasons = cluster.api.event_reasons();
        assert!(!reasons.iter().any(|reason| reason == "BackOff"), "{reasons:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_whose_new_image_is_not_there_does_not_stay_ready() {
    let cluster = Cluster::new();
    cluster
        .runtime
        .script("two", Script { pull_error: Some("no such image".to_owned()), ..Script::default() });
    cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "one"}])));
    cluster.until("web", "ready", is_ready).await;
    cluster.api.respec("web", |spec| spec["containers"][0]["image"] = json!("two"));
    let pod = cluster.until("web", "not ready", |p| !is_ready(p)).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"], "ErrImagePull");
}

/// What a container says of itself counts to its end; its liveness does not any more.
#[tokio::test(start_paused = true)]
async fn readiness_is_followed_while_a_pod_ends() {
    let cluster = Cluster::new();
    let slow = Script { stop_takes: Duration::from_secs(20), ..Script::default() };
    cluster.runtime.script("web", slow.clone());
    cluster.start();
    let probe = json!({"exec": {"command": ["check"]}, "periodSeconds": 1, "failureThreshold": 1});
    let container = json!({"name": "c", "image": "web", "readinessProbe": probe, "livenessProbe": probe});
    cluster.api.put("pods", pod("web", "Always", json!([container])));
    cluster.until("web", "ready", is_ready).await;
    cluster.api.delete("web", 30);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(is_ready(&cluster.api.get("pods", "default", "web").expect("it ends slowly")));
    let mut failing = slow;
    failing.exec.exit_code = 1;
    cluster.runtime.script("web", failing);
    let pod = cluster.until("web", "unready while it ends", |p| !is_ready(p)).await;
    assert_eq!(condition(&pod, "Ready")["reason"], "ContainersNotReady");
    assert!(pod["status"]["containerStatuses"][0]["state"]["running"].is_object(), "{pod:#}");
    let messages = cluster.api.event_messages("Unhealthy");
    assert!(messages.iter().all(|message| message.starts_with("Readiness")), "{messages:?}");
}

#[tokio::test(start_paused = true)]
async fn a_container_that_was_asked_too_early_is_soon_asked_again() {
    let (cluster, mut failing) = (Cluster::new(), Script::default());
    failing.exec.exit_code = 1;
    cluster.runtime.script("web", failing);
    cluster.start();
    let probe = json!({"exec": {"command": ["check"]}, "periodSeconds": 30});
    cluster
        .api
        .put("pods", pod("web", "Always", json!([{"name": "c", "image": "web", "readinessProbe": probe}])));
    cluster.until("web", "asked", |_| !cluster.api.event_messages("Unhealthy").is_empty()).await;
    cluster.runtime.script("web", Script::default());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(is_ready(&cluster.api.get("pods", "default", "web").expect("it is there")));
}
