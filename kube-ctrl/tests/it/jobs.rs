//! Job and CronJob tests against the fake and the real API server.

use super::cluster::{ApiServerVariant, TestCluster, on_both};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};
use std::time::Duration;

on_both!(
    job_runs_until_completions_are_reached,
    indexed_job_retries_and_reports_failed_indexes,
    job_fails_when_backoff_limit_is_exceeded,
    suspended_job_resumes_and_is_deleted_after_ttl,
    cronjob_replaces_job_every_minute,
    job_adopts_orphaned_pod_and_releases_relabeled_pod,
);

pub(crate) fn job_manifest(spec: Value, ends: &str) -> Value {
    let labels = json!({"job": "sum"});
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "demo:1"}]});
    let annotations = if ends.is_empty() { json!({}) } else { json!({"ends": ends}) };
    let mut job = json!({
        "metadata": {"name": "sum"},
        "spec": {"manualSelector": true, "selector": {"matchLabels": labels}, "parallelism": 2, "completions": 3,
                 "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": pod}},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| job["spec"][name] = value.clone());
    job
}

pub(crate) async fn status(cluster: &TestCluster) -> JobStatus {
    cluster.api::<Job>().get("sum").await.unwrap().status.unwrap_or_default()
}

/// Returns the type and reason of the Job's terminal condition, if it has finished.
pub(crate) async fn terminal_condition(cluster: &TestCluster) -> Option<(String, String)> {
    let conditions = status(cluster).await.conditions.unwrap_or_default();
    let terminal =
        conditions.into_iter().find(|condition| matches!(condition.type_.as_str(), "Complete" | "Failed"))?;
    Some((terminal.type_, terminal.reason.unwrap()))
}

async fn assert_finished(cluster: &TestCluster, condition_type: &str, reason: &str) {
    cluster.wait_until("it is over", || async { terminal_condition(cluster).await.is_some() }).await;
    assert_eq!(terminal_condition(cluster).await, Some((condition_type.into(), reason.into())));
    let tracked =
        |pod: &Pod| pod.metadata.finalizers.as_ref().is_some_and(|finalizers| !finalizers.is_empty());
    cluster
        .wait_until("nothing is held", || async { !cluster.list::<Pod>().await.iter().any(tracked) })
        .await;
}

async fn job_runs_until_completions_are_reached(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["job-controller"]).await;
    cluster.run_pods();
    cluster.create::<Job>(job_manifest(json!({}), "well")).await;
    assert_finished(&cluster, "Complete", "CompletionsReached").await;
    let status = status(&cluster).await;
    assert_eq!((status.succeeded, status.failed, status.active), (Some(3), None, None));
    assert!(status.completion_time.is_some());
    assert_eq!(cluster.list::<Pod>().await.len(), 3);
    assert!(cluster.events().await.contains(&"Completed Job completed".into()));
}

async fn indexed_job_retries_and_reports_failed_indexes(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["job-controller"]).await;
    cluster.run_pods();
    let spec = json!({"completionMode": "Indexed", "completions": 4, "backoffLimitPerIndex": 1});
    cluster.create::<Job>(job_manifest(spec, "evenly")).await;
    assert_finished(&cluster, "Failed", "FailedIndexes").await;
    let status = status(&cluster).await;
    assert_eq!(
        (status.completed_indexes.as_deref(), status.failed_indexes.as_deref()),
        (Some("0,2"), Some("1,3"))
    );
    assert_eq!(
        (status.succeeded, status.failed),
        (Some(2), Some(4)),
        "each of the failed ones was tried twice"
    );
}

async fn job_fails_when_backoff_limit_is_exceeded(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["job-controller"]).await;
    cluster.run_pods();
    cluster.create::<Job>(job_manifest(json!({"backoffLimit": 1, "parallelism": 1}), "badly")).await;
    assert_finished(&cluster, "Failed", "BackoffLimitExceeded").await;
    assert_eq!(status(&cluster).await.failed, Some(2));
}

async fn suspended_job_resumes_and_is_deleted_after_ttl(server: ApiServerVariant) {
    let names = ["job-controller", "ttl-after-finished-controller", "garbage-collector-controller"];
    let cluster = TestCluster::start(server, &names).await;
    cluster.run_pods();
    cluster
        .create::<Job>(job_manifest(json!({"suspend": true, "ttlSecondsAfterFinished": 60}), "well"))
        .await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.list::<Pod>().await.len(), 0);
    assert_eq!(status(&cluster).await.conditions.unwrap()[0].type_, "Suspended");
    let resume = Patch::Merge(json!({"spec": {"suspend": false}}));
    cluster.api::<Job>().patch("sum", &PatchParams::default(), &resume).await.unwrap();
    assert_finished(&cluster, "Complete", "CompletionsReached").await;
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(cluster.list::<Job>().await.len(), 1);
    cluster.wait_until("it is gone", || async { cluster.list::<Job>().await.is_empty() }).await;
    cluster.wait_until("so are its pods", || async { cluster.list::<Pod>().await.is_empty() }).await;
}

pub(crate) fn cron_job_manifest(spec: Value) -> Value {
    let mut job = job_manifest(json!({"completions": 1, "parallelism": 1}), "well");
    // Take only the pod template: each Job of a CronJob needs its own selector, which the API server generates.
    let template = job["spec"]["template"].take();
    let mut cron = json!({
        "metadata": {"name": "tick"},
        "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": template}}},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| cron["spec"][name] = value.clone());
    cron
}

async fn cronjob_replaces_job_every_minute(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["cronjob-controller"]).await;
    cluster.create::<CronJob>(cron_job_manifest(json!({"concurrencyPolicy": "Replace"}))).await;
    let names = || async {
        let jobs: Vec<Job> = cluster.list().await;
        jobs.into_iter().filter_map(|job| job.metadata.name).collect::<Vec<_>>()
    };
    cluster.wait_until("a job", || async { names().await == ["tick-29453761"] }).await;
    cluster.wait_until("the next instead", || async { names().await == ["tick-29453762"] }).await;
    cluster
        .wait_until("it is written down", || async {
            let status = cluster.api::<CronJob>().get("tick").await.unwrap().status.unwrap();
            let active = status.active.unwrap_or_default();
            active.len() == 1 && active[0].name.as_deref() == Some("tick-29453762")
        })
        .await;
}

async fn job_adopts_orphaned_pod_and_releases_relabeled_pod(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["job-controller"]).await;
    cluster.run_pods();
    cluster.create::<Job>(job_manifest(json!({}), "")).await;
    cluster.wait_until("two pods", || async { status(&cluster).await.ready == Some(2) }).await;
    let name = cluster.list::<Pod>().await.remove(0).metadata.name.unwrap();
    let pods = cluster.api::<Pod>();
    let patch =
        async |patch: Value| pods.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
    patch(json!({"metadata": {"ownerReferences": null}})).await;
    let owned = || async {
        let pod = pods.get(&name).await.unwrap();
        pod.metadata.owner_references.is_some_and(|owners| owners.iter().any(|owner| owner.kind == "Job"))
    };
    cluster.wait_until("it is adopted", owned).await;
    patch(json!({"metadata": {"labels": {"job": "other"}}})).await;
    cluster.wait_until("it is released", || async { !owned().await }).await;
    cluster.wait_until("another takes its place", || async { cluster.list::<Pod>().await.len() == 3 }).await;
    let delete = DeleteParams {
        propagation_policy: Some(kube::api::PropagationPolicy::Background),
        ..DeleteParams::default()
    };
    cluster.api::<Job>().delete("sum", &delete).await.unwrap();
    let held = |pod: &Pod| pod.metadata.finalizers.as_ref().is_some_and(|known| !known.is_empty());
    cluster.wait_until("nothing is held", || async { !cluster.list::<Pod>().await.iter().any(held) }).await;
}
