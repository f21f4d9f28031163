//! Sizes that follow what pods use, over the real API with metrics that this test serves.

use super::cluster::{Cluster, Server};
use super::workloads::{is_rolled_out, web};
use http::{Request, Response};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::client::Body;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio_util::sync::CancellationToken;

/// What every pod uses, if all share a load in MiB.
async fn measure(client: &kube::Client, load: usize) -> String {
    let pods =
        Api::<Pod>::namespaced(client.clone(), "default").list(&ListParams::default()).await.unwrap().items;
    let share = format!("{}Mi", load / pods.len().max(1));
    let usage = |pod: Pod| {
        json!({"metadata": {"name": pod.metadata.name}, "timestamp": "2026-01-01T00:00:00Z", "window": "15.5s",
               "containers": [{"name": "c", "usage": {"memory": share}}]})
    };
    json!({"kind": "PodMetricsList", "items": pods.into_iter().map(usage).collect::<Vec<_>>()}).to_string()
}

/// A client of a server that also has metrics.
fn measured(client: kube::Client, load: Arc<AtomicUsize>) -> kube::Client {
    let serve = move |request: Request<Body>| {
        let (client, load) = (client.clone(), load.clone());
        async move {
            if request.uri().path().starts_with("/apis/metrics.k8s.io/v1beta1/") {
                let usage = measure(&client, load.load(Ordering::Relaxed)).await;
                return Ok(Response::new(Body::from(usage.into_bytes())));
            }
            client.send(request).await
        }
    };
    kube::Client::new(tower::service_fn(serve), "default")
}

#[tokio::test(start_paused = true)]
async fn a_deployment_grows_with_its_load_and_shrinks_slowly() {
    let cluster = Cluster::bare(Server::Real).await;
    let (load, shutdown) = (Arc::new(AtomicUsize::new(300)), CancellationToken::new());
    let _stop = shutdown.clone().drop_guard();
    let names = ["deployment-controller", "replicaset-controller", "horizontal-pod-autoscaler-controller"];
    cluster.run_controllers(measured(cluster.client.clone(), load.clone()), &names, shutdown).await;
    cluster.furnish(&names).await;
    cluster.run_pods();
    cluster.create::<Deployment>(web(1)).await;
    let memory = json!({"name": "memory", "target": {"type": "AverageValue", "averageValue": "100Mi"}});
    let scaler = json!({
        "metadata": {"name": "web"},
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 5,
                 "metrics": [{"type": "Resource", "resource": memory}]},
    });
    cluster.create::<HorizontalPodAutoscaler>(scaler).await;
    cluster.until("three pods", || is_rolled_out(&cluster, 3)).await;
    load.store(100, Ordering::Relaxed);
    tokio::time::sleep(std::time::Duration::from_secs(240)).await;
    assert!(is_rolled_out(&cluster, 3).await, "nothing shrinks for five minutes");
    cluster.until("one pod", || is_rolled_out(&cluster, 1)).await;
    let told = cluster.events().await;
    assert!(
        told.contains(&"SuccessfulRescale New size: 3; reason: memory resource above target".into()),
        "{told:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_without_metrics_says_what_is_missing() {
    let cluster = Cluster::bare(Server::Real).await;
    let shutdown = CancellationToken::new();
    let _stop = shutdown.clone().drop_guard();
    let names = ["deployment-controller", "replicaset-controller", "horizontal-pod-autoscaler-controller"];
    cluster.run_controllers(cluster.client.clone(), &names, shutdown).await;
    cluster.furnish(&names).await;
    cluster.run_pods();
    cluster.create::<Deployment>(web(1)).await;
    let goal = json!({"type": "AverageValue", "averageValue": "1"});
    let hits = json!({"metric": {"name": "hits"}, "target": goal});
    let metrics = [
        json!({"type": "Resource", "resource": {"name": "memory", "target": goal}}),
        json!({"type": "Pods", "pods": hits}),
        json!({"type": "External", "external": hits}),
    ];
    let scaler = json!({
        "metadata": {"name": "web"},
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 5,
                 "metrics": metrics},
    });
    cluster.create::<HorizontalPodAutoscaler>(scaler).await;
    let expected = [
        "failed to get memory usage: unable to get metrics for resource memory: unable to fetch metrics from resource metrics API: \
         the server could not find the requested resource (get pods.metrics.k8s.io)",
        "unable to get metric hits: unable to fetch metrics from custom metrics API: \
         no custom metrics API (custom.metrics.k8s.io) registered",
        "unable to get external metric default/hits: unable to fetch metrics from external metrics API: \
         the server could not find the requested resource (get hits.external.metrics.k8s.io)",
    ];
    cluster.until("the reasons", || is_told(&cluster, &expected)).await;
}

#[tokio::test(start_paused = true)]
async fn two_autoscalers_of_the_same_pods_leave_them_alone() {
    let names = ["deployment-controller", "replicaset-controller", "horizontal-pod-autoscaler-controller"];
    let cluster = Cluster::start(Server::Real, &names).await;
    cluster.run_pods();
    cluster.create::<Deployment>(web(1)).await;
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    for name in ["a", "b"] {
        let scaler =
            json!({"metadata": {"name": name}, "spec": {"scaleTargetRef": target, "maxReplicas": 5}});
        cluster.create::<HorizontalPodAutoscaler>(scaler).await;
    }
    let is_ambiguous = |event: &String| event.starts_with("AmbiguousSelector");
    cluster.until("the reason", || async { cluster.events().await.iter().any(is_ambiguous) }).await;
}

/// Whether there are events that end with each of these.
async fn is_told(cluster: &Cluster, expected: &[&str]) -> bool {
    let told = cluster.events().await;
    expected.iter().all(|words| told.iter().any(|event| event.ends_with(words)))
}
