use super::*;

#[test]
fn failed_post_start_hook_is_named() {
    let hook = "Error: the postStart hook";
    for (status, expected) in [
        ("state: {waiting: {reason: PostStartHookError}}".into(), hook),
        (crashed("exitCode: 137"), hook),
        (crashed("exitCode: 1"), r#"Error: container "app" failed with exit code 1"#),
    ] {
        let events = "events: [[Pod/web, FailedPostStartHook, PostStartHook failed]]";
        check("Pod/web", &format!("{}, {events}", with_status(&status)), expected);
    }
}

#[test]
fn crash_quotes_end_of_log_without_control_characters() {
    let log = format!(r#""{}\e[31mfatal\e[0m:\tno\a\u202e\x9b key\r\n\n""#, r"old\n".repeat(20));
    let patch = format!("{}, log: {log}", with_status(&crashed("exitCode: 1")));

    assert_eq!(check("Pod/web", &patch, "Error").log_lines[6..], ["old", "fatal: no key"]);
}

#[test]
fn ready_pod_between_two_crashes_is_not_healthy() {
    let exit =
        json!({"exitCode": 1, "startedAt": "2026-01-02T23:50:00Z", "finishedAt": "2026-01-02T23:50:20Z"});
    for (started, expected) in [("2026-01-02T23:59:50Z", BUT), ("2026-01-02T23:51:00Z", "Info")] {
        let status = json!({"name": "app", "restartCount": 4, "state": {"running": {"startedAt": started}},
            "lastState": {"terminated": exit}});
        check("Deployment/web", &format!("Pod/web: {{status: {{containerStatuses: [{status}]}}}}"), expected);
    }
}

#[test]
fn memory_in_thousandths_of_bytes_is_named() {
    for (quantity, expected) in [("128m", BUT), ("128", BUT), ("1181116006400m", READY), ("0", READY)] {
        let container = json!({"name": "app", "resources": {"limits": {"memory": quantity}}});
        check("Deployment/web", &format!("Pod/web: {{spec: {{containers: [{container}]}}}}"), expected);
    }
}

#[test]
fn stateful_set_stuck_on_old_pod_is_named() {
    for (partition, cause) in [(0, r#"pod "web" is stuck on an old template"#), (1, "container")] {
        let spec = json!({"selector": {"matchLabels": {"app": "web"}},
            "updateStrategy": {"rollingUpdate": {"partition": partition}}});
        let set = json!({"apiVersion": "apps/v1", "spec": spec, "status": {"updateRevision": "new"}});
        let patch = format!("StatefulSet/x: {set}, {}", with_status(&crashed("exitCode: 1")));
        check("StatefulSet/x", &patch, &format!("Error: 0 of 1 pod ready, because {cause}"));
    }
}

#[test]
fn sidecar_that_keeps_job_open_is_named() {
    for (name, ports, severity) in [("proxy", "{containerPort: 80}", "Warning"), ("upload", "", "Info")] {
        let spec =
            format!("restartPolicy: Never, containers: [{{name: app}}, {{name: {name}, ports: [{ports}]}}]");
        let statuses = json!([{"name": "app", "state": {"terminated": {"exitCode": 0}}},
            {"name": name, "ready": true, "state": {"running": {}}}]);
        let pod = unready(&spec, &format!("containerStatuses: {statuses}"));
        let patch = format!("Job/x: {{apiVersion: batch/v1, spec: {{{SELECTOR}}}}}, {pod}");
        check("Job/x", &patch, &format!("{severity}: the Job has not finished, because container {name:?}"));
    }
}

#[test]
fn only_recent_and_repeated_evictions_cause_warning() {
    let evicted = |uid: &str, created: &str| {
        json!({"metadata": {"uid": uid, "generateName": "web-", "labels": {"app": "web"}, "creationTimestamp": created},
            "status": {"phase": "Failed", "reason": "Evicted"}})
    };
    let recently = "2026-01-02T23:50:00Z";

    for (first, expected) in [(recently, BUT), ("2026-01-01T00:00:00Z", "Info")] {
        let patch = format!("Pod/web-a: {}, Pod/web-b: {}", evicted("a", first), evicted("b", recently));
        check("Deployment/web", &patch, expected);
    }
}

#[test]
fn autoscaler_without_requests_is_named() {
    let missing = format!(r#"{BUT} autoscaling fails, because container "app" has no cpu request"#);
    for (target, others, expected) in [
        ("Utilization", "", &*missing),
        ("Utilization", "Pod/web: {spec: {resources: {requests: {cpu: '1'}}}}", READY),
        ("AverageValue", "", READY),
    ] {
        let spec = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "metrics": [{"resource": {"name": "cpu", "target": {"type": target}}}]});
        check(
            "Deployment/web",
            &format!("HorizontalPodAutoscaler/web: {{spec: {spec}}}, {others}"),
            expected,
        );
    }
}

#[test]
fn crash_names_broken_dependency_or_command() {
    let services = "Service/cache: {spec: {clusterIP: 10.96.0.7}}";
    for (fields, reason, log, expected) in [
        ("env: [{name: DB_URL, value: 'pg://u:a/b@orders:5432/x'}]", "Error", "", r#"names host "orders""#),
        ("env: [{name: DB_HOST, value: db}]", "Error", "", "localhost"),
        ("args: ['--wait=cache:80']", "Error", "", r#"Service "cache", which has no ready endpoint"#),
        ("", "Error", "bad port tcp://10.96.0.7:80", "CACHE_PORT"),
        ("command: [a && b]", "StartError", "", "sh -c"),
    ] {
        let spec = format!("containers: [{{name: app, {fields}}}, {{name: db}}]");
        let status = crashed(&format!("exitCode: 1, reason: {reason}"));
        let pod = unready(&spec, &format!("containerStatuses: [{{name: app, {status}}}]"));

        let finding = check("Pod/web", &format!("{pod}, {services}, log: '{log}'"), "Error");
        assert!(format!("{} {:?}", finding.text, finding.remedy).contains(expected), "{finding:?}");
    }
}

#[test]
fn unknown_host_of_ready_pod_needs_evidence_in_log() {
    let pod = "Pod/web: {spec: {containers: [{name: app, env: [{name: DB_HOST, value: db}]}]}}";
    for (others, expected) in [
        ("log: 'lookup db: no such host'", BUT),
        ("log: 'db is off'", GUESS),
        ("log: 'lookup web-db: no such host'", GUESS),
        ("Service/db: {spec: {externalName: db.example}}", READY),
    ] {
        check("Deployment/web", &format!("{pod}, {others}"), expected);
    }
}

#[test]
fn rollout_that_waits_for_own_volume_suggests_recreate() {
    let status =
        "{conditions: [{type: PodScheduled, message: a claim has the ReadWriteOncePod access mode}]}";
    let pod = format!("Pod/new: {{metadata: {{labels: {{app: web}}}}, status: {status}}}");

    let finding =
        check("Deployment/web", &format!("Deployment/web: {{status: {{replicas: 2}}}}, {pod}"), "Error");
    assert!(finding.remedy.unwrap().contains("Recreate"));
}

#[test]
fn workload_is_unverified_if_related_objects_are_unreadable() {
    for kind in ["Pod", "NetworkPolicy", "HorizontalPodAutoscaler", "Event"] {
        let patch = format!("Pod/web: {{metadata: {{generateName: web-}}}}, forbidden: [{kind}]");
        assert!(check("Deployment/web", &patch, "Info").text.ends_with("cannot be read"));
    }
}

#[test]
fn running_job_reports_concerns_of_its_pods() {
    let job =
        "Job/x: {apiVersion: batch/v1, spec: {selector: {matchLabels: {app: web}}}, status: {ready: 1}}";
    let mistake = "Pod/web: {spec: {containers: [{name: app, resources: {requests: {memory: 128m}}}]}}";
    for (others, expected) in [
        ("", "Ok: the Job is running"),
        ("forbidden: [Pod]", "Info: the Job is running, but its pods cannot be read"),
        (mistake, "Warning: the Job is running, but the memory request"),
    ] {
        check("Job/x", &format!("{job}, {others}"), expected);
    }
}
