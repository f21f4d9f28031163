//! Workloads that end.

use super::{User, merged, template};
use serde_json::{Value, json};
use std::time::Duration;

const FIRST: &str = "batch.kubernetes.io/job-completion-index=0";

/// A job of two indexes whose first pod ends so while the other one runs on.
async fn check(spec: Value, end: Value, expected: Value) {
    let user = User::new().await;
    let job = json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2, "template": template("Never")});
    user.make("jobs", merged(job, &spec)).await;
    user.patch(&format!("{}/status", user.pod(FIRST).await), json!({"status": end})).await;
    crate::trouble::rest().await;
    user.status("jobs/a", expected).await;
    user.call("DELETE", "jobs/a", json!({"propagationPolicy": "Background"})).await.unwrap();
    user.count("pods", 0).await;
}

fn ended(type_: &str, reason: &str) -> Value {
    json!({"active": null, "conditions": [{"type": type_, "status": "True", "reason": reason}]})
}

#[tokio::test(start_paused = true)]
async fn policies_say_what_a_failure_means() {
    let container = json!({"name": "c", "image": "demo:1", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 42}}});
    let failed = || json!({"phase": "Failed", "containerStatuses": [container], "conditions": [{"type": "DisruptionTarget", "status": "True"}]});
    let on_42 = |action: &str| json!({"rules": [{"action": action, "onExitCodes": {"operator": "In", "values": [42]}}]});
    let lenient = json!({"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]});
    check(json!({"podFailurePolicy": on_42("FailJob")}), failed(), ended("Failed", "PodFailurePolicy")).await;
    check(
        json!({"podFailurePolicy": on_42("FailIndex"), "backoffLimitPerIndex": 3}),
        failed(),
        json!({"failedIndexes": "0", "active": 1}),
    )
    .await;
    check(
        json!({"podFailurePolicy": lenient, "backoffLimit": 0}),
        failed(),
        json!({"failed": null, "ready": 2}),
    )
    .await;
    check(
        json!({"backoffLimitPerIndex": 0, "maxFailedIndexes": 0}),
        failed(),
        ended("Failed", "MaxFailedIndexesExceeded"),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_policy_says_what_is_enough() {
    for rule in [json!({"succeededCount": 1}), json!({"succeededIndexes": "0"})] {
        check(
            json!({"successPolicy": {"rules": [rule]}}),
            json!({"phase": "Succeeded"}),
            ended("Complete", "SuccessPolicy"),
        )
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn runs_overlap_only_where_they_may() {
    for (more, jobs) in
        [(json!({}), 2), (json!({"concurrencyPolicy": "Forbid"}), 1), (json!({"suspend": true}), 0)]
    {
        let user = User::new().await;
        let cron = json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": template("Never")}}});
        user.make("cronjobs", merged(cron, &more)).await;
        tokio::time::sleep(Duration::from_secs(130)).await;
        user.count("jobs", jobs).await;
    }
}
