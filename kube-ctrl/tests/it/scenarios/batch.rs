//! User scenarios for Jobs and CronJobs.

use super::{ClusterUserClient, merged, template};
use serde_json::{Value, json};
use std::time::Duration;

const FIRST_INDEX_SELECTOR: &str = "batch.kubernetes.io/job-completion-index=0";

/// Runs an Indexed Job with two pods, gives the first pod the status `end` while the other keeps running, and
/// checks the Job's status.
async fn check(spec: Value, end: Value, expected: Value) {
    let user = ClusterUserClient::new().await;
    let job = json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2, "template": template("Never")});
    user.create("jobs", merged(job, &spec)).await;
    user.patch(&format!("{}/status", user.running_pod(FIRST_INDEX_SELECTOR).await), json!({"status": end}))
        .await;
    crate::faults::settle().await;
    user.wait_for_status("jobs/a", expected).await;
    user.call("DELETE", "jobs/a", json!({"propagationPolicy": "Background"})).await.unwrap();
    user.wait_for_count("pods", 0).await;
}

fn finished_status(type_: &str, reason: &str) -> Value {
    json!({"active": null, "conditions": [{"type": type_, "status": "True", "reason": reason}]})
}

#[tokio::test(start_paused = true)]
async fn job_applies_pod_failure_policy_and_index_limits() {
    let container = json!({"name": "c", "image": "demo:1", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 42}}});
    let failed = || json!({"phase": "Failed", "containerStatuses": [container], "conditions": [{"type": "DisruptionTarget", "status": "True"}]});
    let on_42 = |action: &str| json!({"rules": [{"action": action, "onExitCodes": {"operator": "In", "values": [42]}}]});
    let lenient = json!({"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]});
    check(
        json!({"podFailurePolicy": on_42("FailJob")}),
        failed(),
        finished_status("Failed", "PodFailurePolicy"),
    )
    .await;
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
        finished_status("Failed", "MaxFailedIndexesExceeded"),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn job_completes_when_success_policy_is_met() {
    for rule in [json!({"succeededCount": 1}), json!({"succeededIndexes": "0"})] {
        check(
            json!({"successPolicy": {"rules": [rule]}}),
            json!({"phase": "Succeeded"}),
            finished_status("Complete", "SuccessPolicy"),
        )
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn cronjob_honors_concurrency_policy_and_suspend() {
    for (more, jobs) in
        [(json!({}), 2), (json!({"concurrencyPolicy": "Forbid"}), 1), (json!({"suspend": true}), 0)]
    {
        let user = ClusterUserClient::new().await;
        let cron = json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": template("Never")}}});
        user.create("cronjobs", merged(cron, &more)).await;
        tokio::time::sleep(Duration::from_secs(130)).await;
        user.wait_for_count("jobs", jobs).await;
    }
}
