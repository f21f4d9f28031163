//! Workloads whose controllers are in trouble.

use super::cluster::{Cluster, Server};
use super::trouble::{rest, survive};
use super::workloads::{is_rolled_out, web};
use super::{daemons, jobs, stateful};
use futures::future::FutureExt;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::time::Duration;

async fn revisions(cluster: &Cluster) -> Vec<i64> {
    let mut numbers: Vec<i64> =
        cluster.list::<ControllerRevision>().await.iter().map(|revision| revision.revision.value()).collect();
    numbers.sort_unstable();
    numbers
}

#[tokio::test(start_paused = true)]
async fn a_stateful_set_survives() {
    survive(Server::Fake, &["statefulset-controller", "disruption-controller"], |cluster| {
        async move {
            let claim = json!([{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}]);
            let budget = json!({"metadata": {"name": "b"}, "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "db"}}}});
            cluster.create::<PodDisruptionBudget>(budget).await;
            cluster.create::<StatefulSet>(stateful::db(json!({"replicas": 2, "volumeClaimTemplates": claim}))).await;
            cluster.until("two pods", || stateful::is_settled(&cluster, 2)).await;
            stateful::patch(&cluster, stateful::image("demo:2")).await;
            cluster.until("updated", || stateful::is_settled(&cluster, 2)).await;
            stateful::patch(&cluster, json!({"spec": {"replicas": 1}})).await;
            cluster.until("one pod", || stateful::is_settled(&cluster, 1)).await;
            rest().await;
            let budget = cluster.list::<PodDisruptionBudget>().await.remove(0).status.unwrap_or_default();
            format!("{:?} {:?} {}", stateful::images(&cluster).await, revisions(&cluster).await, budget.current_healthy.value())
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_daemon_set_survives() {
    survive(Server::Fake, &["daemonset-controller"], |cluster| {
        async move {
            cluster.create_node("a").await;
            cluster.create_node("b").await;
            cluster.create::<DaemonSet>(daemons::agent(json!({}), json!({}))).await;
            cluster.until("two pods", || daemons::is_settled(&cluster, 2)).await;
            let patch = kube::api::Patch::Merge(stateful::image("demo:2"));
            cluster.api::<DaemonSet>().patch("log", &Default::default(), &patch).await.unwrap();
            cluster.until("updated", || daemons::is_settled(&cluster, 2)).await;
            rest().await;
            format!("{:?} {:?}", daemons::places(&cluster).await, revisions(&cluster).await)
        }
        .boxed()
    })
    .await;
}

async fn ended_job(cluster: &Cluster) -> String {
    cluster.until("it is over", || async { jobs::end(cluster).await.is_some() }).await;
    rest().await;
    let (end, status) = (jobs::end(cluster).await, jobs::status(cluster).await);
    let pods: Vec<Pod> = cluster.list().await;
    let held =
        pods.iter().filter(|pod| pod.metadata.finalizers.as_ref().is_some_and(|known| !known.is_empty()));
    let counts = (status.succeeded, status.failed, status.completed_indexes, status.failed_indexes);
    format!("{end:?} {counts:?} {} pods, {} held", pods.len(), held.count())
}

#[tokio::test(start_paused = true)]
async fn a_job_survives() {
    survive(Server::Fake, &["job-controller"], |cluster| {
        async move {
            cluster.create::<Job>(jobs::sum(json!({"backoffLimit": 9}), "well")).await;
            ended_job(&cluster).await
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_job_with_indexes_survives() {
    survive(Server::Fake, &["job-controller"], |cluster| {
        async move {
            let spec = json!({"completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 1, "backoffLimit": 99});
            cluster.create::<Job>(jobs::sum(spec, "evenly")).await;
            ended_job(&cluster).await
        }
        .boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_cron_job_survives() {
    survive(Server::Fake, &["cronjob-controller"], |cluster| {
        async move {
            cluster.create::<CronJob>(jobs::tick(json!({"concurrencyPolicy": "Replace"}))).await;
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
async fn a_deployment_survives() {
    survive(Server::Fake, &["deployment-controller", "replicaset-controller"], |cluster| {
        async move {
            cluster.create::<Deployment>(web(1)).await;
            cluster.until("rolled out", || is_rolled_out(&cluster, 1)).await;
            cluster.patch_deployment(stateful::image("demo:2")).await;
            cluster.until("updated", || is_rolled_out(&cluster, 1)).await;
            rest().await;
            format!("{:?} {} pods", cluster.sizes().await, cluster.list::<Pod>().await.len())
        }
        .boxed()
    })
    .await;
}
