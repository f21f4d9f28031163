//! Tests of pod readiness while the kubelet starts, replaces or stops containers.

use super::*;

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

/// A ready pod stays ready while its image is changed. The upstream kubelet does not report the intermediate
/// state either.
#[tokio::test(start_paused = true)]
async fn image_change_keeps_pod_ready_for_any_restart_policy() {
    for policy in ["Always", "Never"] {
        let cluster = KubeletFixture::new();
        cluster.start();
        cluster.api.put("pods", pod("web", policy, json!([{"name": "c", "image": "one"}])));
        cluster.wait_for_pod("web", "ready", is_ready).await;
        let before = cluster.api.history("web").len();
        cluster.api.update_pod_spec("web", |spec| spec["containers"][0]["image"] = json!("two"));
        let is_new = |p: &Value| p["status"]["containerStatuses"][0]["image"] == "two" && is_ready(p);
        let pod = cluster.wait_for_pod("web", "ready with the other image", is_new).await;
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
async fn image_change_with_failed_pull_makes_pod_unready() {
    let cluster = KubeletFixture::new();
    cluster
        .runtime
        .script("two", Script { pull_error: Some("no such image".to_owned()), ..Script::default() });
    cluster.start();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "one"}])));
    cluster.wait_for_pod("web", "ready", is_ready).await;
    cluster.api.update_pod_spec("web", |spec| spec["containers"][0]["image"] = json!("two"));
    let pod = cluster.wait_for_pod("web", "not ready", |p| !is_ready(p)).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"], "ErrImagePull");
}

/// Readiness probes continue during termination, while liveness probes stop.
#[tokio::test(start_paused = true)]
async fn readiness_probe_runs_while_pod_terminates() {
    let cluster = KubeletFixture::new();
    let slow = Script { stop_takes: Duration::from_secs(20), ..Script::default() };
    cluster.runtime.script("web", slow.clone());
    cluster.start();
    let probe = json!({"exec": {"command": ["check"]}, "periodSeconds": 1, "failureThreshold": 1});
    let container = json!({"name": "c", "image": "web", "readinessProbe": probe, "livenessProbe": probe});
    cluster.api.put("pods", pod("web", "Always", json!([container])));
    cluster.wait_for_pod("web", "ready", is_ready).await;
    cluster.api.delete("web", 30);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(is_ready(&cluster.api.get("pods", "default", "web").expect("it ends slowly")));
    let mut failing = slow;
    failing.exec.exit_code = 1;
    cluster.runtime.script("web", failing);
    let pod = cluster.wait_for_pod("web", "unready while it ends", |p| !is_ready(p)).await;
    assert_eq!(condition(&pod, "Ready")["reason"], "ContainersNotReady");
    assert!(pod["status"]["containerStatuses"][0]["state"]["running"].is_object(), "{pod:#}");
    let messages = cluster.api.event_messages("Unhealthy");
    assert!(messages.iter().all(|message| message.starts_with("Readiness")), "{messages:?}");
}

#[tokio::test(start_paused = true)]
async fn readiness_probe_retries_quickly_after_early_failure() {
    let cluster = KubeletFixture::new();
    let mut failing = Script::default();
    failing.exec.exit_code = 1;
    cluster.runtime.script("web", failing);
    cluster.start();
    let probe = json!({"exec": {"command": ["check"]}, "periodSeconds": 30});
    cluster
        .api
        .put("pods", pod("web", "Always", json!([{"name": "c", "image": "web", "readinessProbe": probe}])));
    cluster.wait_for_pod("web", "asked", |_| !cluster.api.event_messages("Unhealthy").is_empty()).await;
    cluster.runtime.script("web", Script::default());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(is_ready(&cluster.api.get("pods", "default", "web").expect("it is there")));
}

#[tokio::test(start_paused = true)]
async fn containers_that_run_upstream_stay_ready() {
    let mut script = Script::default();
    script.exec.exit_code = 1;
    script.commands.insert(vec!["80".to_owned()], Default::default());
    script.http.insert("/absent".to_owned(), 404);
    let slow = Script { listens_after: Duration::from_secs(5), ..Script::default() };
    let exec = json!({"exec": {"command": ["$(PORT)"]}});

    for (script, mut container) in [
        (&script, json!({"env": [{"name": "PORT", "value": "80"}], "readinessProbe": exec})),
        (&script, json!({"livenessProbe": {"tcpSocket": {"port": "undeclared"}}})),
        (&script, json!({"lifecycle": {"postStart": {"httpGet": {"port": 80, "path": "/absent"}}}})),
        (&script, json!({"securityContext": {"runAsNonRoot": true}})),
        (
            &script,
            json!({"securityContext": {"seccompProfile": {"type": "Localhost", "localhostProfile": "./a"}}}),
        ),
        (&slow, json!({"livenessProbe": {"tcpSocket": {"port": 80}, "failureThreshold": 1}})),
    ] {
        let cluster = KubeletFixture::new();
        cluster.runtime.script("web", script.clone());
        cluster.start();
        container["name"] = json!("c");
        container["image"] = json!("web");
        cluster.api.put("pods", pod("web", "Never", json!([container])));

        tokio::time::sleep(Duration::from_secs(60)).await;
        cluster.wait_for_pod("web", &format!("ready with {container}"), is_ready).await;
    }
}

#[tokio::test(start_paused = true)]
async fn exec_probe_output_is_limited() {
    let mut script = Script::default();
    script.exec.exit_code = 1;
    script.exec.stdout = vec![b'#'; 8000];
    script.exec.stderr = vec![b'#'; 8000];
    let cluster = KubeletFixture::new();
    cluster.runtime.script("web", script);
    cluster.start();
    let container = json!({"name": "c", "image": "web", "readinessProbe": {"exec": {"command": ["check"]}}});
    cluster.api.put("pods", pod("web", "Always", json!([container])));

    cluster.wait_for_pod("web", "probed", |_| cluster.api.event_count("Unhealthy") > 0).await;
    assert_eq!(cluster.api.event_messages("Unhealthy")[0].matches('#').count(), 10 * 1024);
}

#[tokio::test(start_paused = true)]
async fn pre_stop_hook_uses_up_grace_period_after_failed_post_start() {
    let mut script = Script { stop_takes: Duration::from_secs(4), ..Script::default() };
    script.exec.exit_code = 1;
    let cluster = KubeletFixture::new();
    cluster.runtime.script("web", script);
    cluster.start();
    let hooks = json!({"postStart": {"exec": {"command": ["check"]}}, "preStop": {"sleep": {"seconds": 60}}});
    let mut object = pod("web", "Never", json!([{"name": "c", "image": "web", "lifecycle": hooks}]));
    object["spec"]["terminationGracePeriodSeconds"] = json!(5);
    cluster.api.put("pods", object);

    let pod = cluster.wait_for_pod("web", "killed", |p| phase(p) == "Failed").await;
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 137);
    assert_eq!(cluster.api.event_count("FailedPreStopHook"), 0);
}

#[tokio::test(start_paused = true)]
async fn exec_probe_has_one_deadline_for_starting_and_running() {
    let cluster = KubeletFixture::new();
    cluster.start_minimal(Config::default());
    // The command takes 2 s to start and 2 s to run, so each part alone fits into either timeout.
    for (name, timeout) in [("short", 3), ("long", 5)] {
        let probe = json!({"exec": {"command": ["slow"]}, "timeoutSeconds": timeout});
        let containers = json!([{"name": "c", "image": "web", "readinessProbe": probe}]);
        cluster.api.put("pods", pod(name, "Always", containers));
    }
    cluster.wait_for_pod("long", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    tokio::time::sleep(Duration::from_secs(60)).await;

    let short = cluster.api.get("pods", "default", "short").expect("the pod");
    assert_eq!(condition(&short, "Ready")["status"], "False");
    let messages = cluster.api.event_messages("Unhealthy");
    assert!(messages.iter().any(|message| message.contains("timed out after 3s")), "{messages:?}");
}
