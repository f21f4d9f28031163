//! Tests of pods whose main containers exit while a sidecar still runs.

use super::*;

#[tokio::test(start_paused = true)]
async fn pod_turns_terminal_only_after_sidecars_stop() {
    let runs = |exit_code| Script { run_for: Some(Duration::from_secs(1)), exit_code, ..Script::default() };
    for (image, script, final_phase) in [("good", runs(0), "Succeeded"), ("bad", runs(1), "Failed")] {
        let cluster = KubeletFixture::new();
        cluster.runtime.script(image, script);
        cluster.runtime.script("proxy", Script { stop_takes: Duration::from_secs(5), ..Script::default() });
        cluster.start();
        let mut object = pod("job", "Never", json!([{"name": "c", "image": image}]));
        object["spec"]["initContainers"] =
            json!([{"name": "side", "image": "proxy", "restartPolicy": "Always"}]);
        cluster.api.put("pods", object);
        let pod = cluster.wait_for_pod("job", "over", |p| phase(p) == final_phase).await;
        assert_eq!(pod["status"]["initContainerStatuses"][0]["restartCount"], 0);
        let all = cluster.containers().await;
        let find = |name: &str| all.iter().find(|c| c.name == name).expect("a container");
        assert!(
            find("side").started_at <= find("c").started_at
                && find("side").finished_at > find("c").finished_at
        );
        // The terminal phase frees the pod's resources, so it must not be reported before the sidecar has stopped.
        let first_terminal =
            cluster.api.history("job").into_iter().find(|p| phase(p) == final_phase).expect("a final phase");
        assert!(
            first_terminal["status"]["initContainerStatuses"][0]["state"]["terminated"].is_object(),
            "{first_terminal:#}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn restart_policy_rules_restart_on_matching_exit_codes() {
    let cluster = KubeletFixture::new();
    for (image, exit_code) in [("listed", 42), ("other", 1)] {
        cluster
            .runtime
            .script(image, Script { run_for: Some(Duration::from_secs(1)), exit_code, ..Script::default() });
    }
    cluster.start();
    let rule = json!({"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}});
    for image in ["listed", "other"] {
        let container =
            json!({"name": "c", "image": image, "restartPolicy": "Never", "restartPolicyRules": [rule]});
        cluster.api.put("pods", pod(image, "Never", json!([container])));
    }
    cluster
        .wait_for_pod("listed", "restarted", |p| p["status"]["containerStatuses"][0]["restartCount"] == 2)
        .await;
    let pod = cluster.wait_for_pod("other", "over", |p| phase(p) == "Failed").await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
}
