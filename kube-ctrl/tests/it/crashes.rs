//! Tests that workloads converge despite controller crashes and API failures.

use super::cluster::{ApiServerVariant, TestCluster};
use super::faults::{assert_converges_under_faults, settle};
use super::workloads::{is_rolled_out, web_deployment};
use super::{daemonsets, jobs, stateful};
use futures::future::FutureExt;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::time::Duration;

async fn revisions(cluster: &TestCluster) -> Vec<i64> {
    let mut numbers: Vec<i64> =
        cluster.list::<ControllerRevision>().await.iter().map(|revision| revision.revision.value()).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test(start_paused = true)]
async fn statefulset_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Fake, &["statefulset-controller", "disruption-controller"], |cluster| {
        async move {
            let claim = json!([{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}]);
            let budget = json!({"metadata": {"name": "b"}, "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "db"}}}});
            cluster.create::<PodDisruptionBudget>(budget).await;
            cluster.create::<StatefulSet>(stateful::stateful_set(json!({"replicas": 2, "volumeClaimTemplates": claim}))).await;
            cluster.wait_until("two pods", || stateful::is_settled(&cluster, 2)).await;
            stateful::patch(&cluster, stateful::image_patch("demo:2")).await;
            cluster.wait_until("updated", || stateful::is_settled(&cluster, 2)).await;
            stateful::patch(&cluster, json!({"spec": {"replicas": 1}})).await;
            cluster.wait_until("one pod", || stateful::is_settled(&cluster, 1)).await;
            settle().await;
            let budget = cluster.list::<PodDisruptionBudget>().await.remove(0).status.unwrap_or_default();
            format!("{:?} {:?} {}", stateful::images(&cluster).await, revisions(&cluster).await, budget.current_healthy.value())
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn daemonset_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Fake, &["daemonset-controller"], |cluster| {
        async move {
            cluster.create_node("a").await;
            cluster.create_node("b").await;
            cluster.create::<DaemonSet>(daemonsets::daemon_set(json!({}), json!({}))).await;
            cluster.wait_until("two pods", || daemonsets::is_settled(&cluster, 2)).await;
            let patch = kube::api::Patch::Merge(stateful::image_patch("demo:2"));
            cluster.api::<DaemonSet>().patch("log", &Default::default(), &patch).await.unwrap();
            cluster.wait_until("updated", || daemonsets::is_settled(&cluster, 2)).await;
            settle().await;
            format!("{:?} {:?}", daemonsets::pod_placements(&cluster).await, revisions(&cluster).await)
        }
        .boxed()
    })
    .await;
}

async fn finished_job_summary(cluster: &TestCluster) -> String {
    cluster.wait_until("it is over", || async { jobs::terminal_condition(cluster).await.is_some() }).await;
    settle().await;
    let end = jobs::terminal_condition(cluster).await;
    let status = jobs::status(cluster).await;
    let pods: Vec<Pod> = cluster.list().await;
    let held =
        pods.iter().filter(|pod| pod.metadata.finalizers.as_ref().is_some_and(|known| !known.is_empty()));
    let counts = (status.succeeded, status.failed, status.completed_indexes, status.failed_indexes);
    format!("{end:?} {counts:?} {} pods, {} held", pods.len(), held.count())
}

#[tokio::test(start_paused = true)]
async fn job_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Fake, &["job-controller"], |cluster| {
        async move {
            cluster.create::<Job>(jobs::job_manifest(json!({"backoffLimit": 9}), "well")).await;
            finished_job_summary(&cluster).await
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn indexed_job_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Fake, &["job-controller"], |cluster| {
        async move {
            let spec = json!({"completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 1, "backoffLimit": 99});
            cluster.create::<Job>(jobs::job_manifest(spec, "evenly")).await;
            finished_job_summary(&cluster).await
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cronjob_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Fake, &["cronjob-controller"], |cluster| {
        async move {
            cluster.create::<CronJob>(jobs::cron_job_manifest(json!({"concurrencyPolicy": "Replace"}))).await;
            tokio::time::sleep(Duration::from_secs(150)).await;
            let names: Vec<_> =
                cluster.list::<Job>().await.into_iter().map(|job| job.metadata.name).collect();
            let status = cluster.api::<CronJob>().get("tick").await.unwrap().status.unwrap_or_default();
            let active: Vec<_> = status.active.into_iter().flatten().map(|job| job.name).collect();
            format!("{names:?} {active:?} {:?}", status.last_schedule_time)
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn deployment_converges_under_fault_injection() {
    assert_converges_under_faults(
        ApiServerVariant::Fake,
        &["deployment-controller", "replicaset-controller"],
        |cluster| {
            async move {
                cluster.create::<Deployment>(web_deployment(1)).await;
                cluster.wait_until("rolled out", || is_rolled_out(&cluster, 1)).await;
                cluster.patch_deployment(stateful::image_patch("demo:2")).await;
                cluster.wait_until("updated", || is_rolled_out(&cluster, 1)).await;
                settle().await;
                format!("{:?} {} pods", cluster.replica_set_sizes().await, cluster.list::<Pod>().await.len())
            }
            .boxed()
        },
    )
    .await;
}
