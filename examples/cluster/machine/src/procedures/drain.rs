//! Drains a node, as `kubectl drain` does.

use std::time::Duration;

use futures::future::try_join_all;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, EvictParams, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_sched::simulation::DrainOptions;
use serde_json::json;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum DrainError {
    #[error(
        "failed to evict pods: {}. A PodDisruptionBudget may be blocking them. The node stays cordoned until `kubectl uncordon {node}`",
        .pods.join(", ")
    )]
    Timeout { node: String, pods: Vec<String> },
    #[error("these pods or their data would be lost: {}; delete them, or run `kubectl drain` first", .losses.join(", "))]
    DataLoss { losses: Vec<String> },
}

/// Cordons the node, evicts its pods, and waits until they have terminated.
pub(super) async fn drain(
    client: &Client,
    node: &str,
    timeout: Duration,
    progress: &Progress,
) -> Result<(), Failure> {
    let unschedulable = Patch::Merge(json!({"spec": {"unschedulable": true}}));
    match objects::all::<Node>(client).patch(node, &PatchParams::default(), &unschedulable).await {
        Ok(_) => {}
        // The Node has not registered yet, or was deleted.
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
        Err(error) => return Err(error.into()),
    }

    let pods = Api::<Pod>::all(client.clone());
    let started = Instant::now();
    let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let activity = progress.activity("evicting pods");

    loop {
        let remaining: Vec<_> = pods.list(&on_node).await?.into_iter().filter(needs_eviction).collect();
        if remaining.is_empty() {
            return Ok(());
        }

        let names: Vec<_> = remaining.iter().map(name).collect();
        activity.set_detail(format!("{} left: {}", names.len(), names.join(", ")));
        if started.elapsed() >= timeout {
            return Err(DrainError::Timeout { node: node.to_owned(), pods: names }.into());
        }

        // The client retries a blocked eviction for minutes, which must delay neither the other pods nor the timeout.
        let evictions: Vec<_> = remaining
            .iter()
            .filter(|pod| pod.metadata.deletion_timestamp.is_none())
            .map(|pod| evict(client, pod))
            .collect();
        let time_left = timeout.saturating_sub(started.elapsed());
        // If the time runs out, the next round reports which pods remain.
        if let Ok(evicted) = tokio::time::timeout(time_left, try_join_all(evictions)).await {
            evicted?;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails if the node has a pod that `kubectl drain --ignore-daemonsets` would refuse to evict.
pub(crate) async fn check_pods(client: &Client, node: &str) -> Result<(), Failure> {
    let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let mut losses = Vec::new();
    for pod in Api::<Pod>::all(client.clone()).list(&on_node).await? {
        if has_lost_daemon_set(client, &pod).await? {
            losses.push(format!("{} (its DaemonSet is gone)", name(&pod)));
        } else if let Some(loss) = eviction_loss(&pod) {
            losses.push(format!("{} ({loss})", name(&pod)));
        }
    }

    if losses.is_empty() {
        return Ok(());
    }
    Err(DrainError::DataLoss { losses }.into())
}

/// Returns whether the pod runs for a DaemonSet that no longer exists.
async fn has_lost_daemon_set(client: &Client, pod: &Pod) -> Result<bool, Failure> {
    let Some(name) = daemon_set_of(pod) else { return Ok(false) };
    if is_finished(pod) {
        return Ok(false);
    }

    match objects::namespaced::<DaemonSet>(client, &pod.namespace().unwrap_or_default()).get(name).await {
        Ok(_) => Ok(false),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(true),
        // A worker's credentials cannot read DaemonSets. Refusing would keep every node that has one, and the
        // garbage collector deletes the pods of a deleted one anyway.
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns why evicting the pod would lose something for good.
fn eviction_loss(pod: &Pod) -> Option<&'static str> {
    if !needs_eviction(pod) {
        return None;
    }

    let required = DrainOptions::required_by(&pod.metadata, pod.spec.as_ref());
    match (required.force, required.delete_emptydir_data) {
        (true, true) => Some("no controller, emptyDir volume"),
        (true, false) => Some("no controller"),
        (false, true) => Some("emptyDir volume"),
        (false, false) => None,
    }
}

fn name(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any())
}

fn needs_eviction(pod: &Pod) -> bool {
    let is_mirror = pod.annotations().contains_key("kubernetes.io/config.mirror");
    daemon_set_of(pod).is_none() && !is_mirror && !is_finished(pod)
}

fn daemon_set_of(pod: &Pod) -> Option<&str> {
    let controller = pod.owner_references().iter().find(|owner| owner.controller == Some(true))?;
    (controller.kind == "DaemonSet").then_some(&controller.name)
}

fn is_finished(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

async fn evict(client: &Client, pod: &Pod) -> Result<(), Failure> {
    let pods = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    match pods.evict(&pod.name_any(), &EvictParams::default()).await {
        Ok(_) => Ok(()),
        // The pod is already gone, or its PodDisruptionBudget does not allow the eviction yet.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 429) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use http::{Request, Response};
    use kube::client::Body;

    use super::*;

    /// Serves the pods `blocked`, whose eviction never returns, and `free`.
    async fn respond(path: String, is_evicted: Arc<AtomicBool>) -> Result<Response<Body>, Failure> {
        if path.ends_with("/blocked/eviction") {
            std::future::pending::<()>().await;
        }
        is_evicted.fetch_or(path.ends_with("/free/eviction"), Ordering::SeqCst);

        let names = if is_evicted.load(Ordering::SeqCst) { &["blocked"][..] } else { &["blocked", "free"] };
        let pods = names.iter().map(|name| json!({"metadata": {"name": name, "namespace": "default"}}));
        let body = json!({"metadata": {}, "items": Vec::from_iter(pods)});
        Ok(Response::new(body.to_string().into_bytes().into()))
    }

    #[tokio::test(start_paused = true)]
    async fn blocked_eviction_delays_neither_other_pods_nor_drain_timeout() {
        let is_evicted = Arc::<AtomicBool>::default();
        let serve =
            move |request: Request<Body>| respond(request.uri().path().to_owned(), is_evicted.clone());
        let client = Client::new(tower::service_fn(serve), "default");

        let progress = Progress::logged();
        let draining = drain(&client, "two", Duration::from_secs(5), &progress);
        let error = tokio::time::timeout(Duration::from_secs(10), draining).await.unwrap().unwrap_err();
        assert!(error.to_string().starts_with("failed to evict pods: default/blocked. "), "{error}");
    }

    /// Checks a node with one pod of a DaemonSet, for which the API server answers with `code`.
    async fn check_daemon_pod(code: u16) -> Result<(), Failure> {
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "u", "controller": true});
        let pod = json!({"metadata": {"name": "p", "namespace": "default", "ownerReferences": [owner]}});
        let serve = move |request: Request<Body>| {
            let (code, body) = match request.uri().path() {
                "/api/v1/pods" => (200, json!({"metadata": {}, "items": [pod]})),
                _ => (code, json!({"metadata": {}, "code": code})),
            };
            std::future::ready(
                Response::builder().status(code).body(Body::from(body.to_string().into_bytes())),
            )
        };
        check_pods(&Client::new(tower::service_fn(serve), "default"), "two").await
    }

    #[tokio::test]
    async fn drain_refuses_pod_whose_daemon_set_is_gone() {
        check_daemon_pod(200).await.unwrap();
        check_daemon_pod(403).await.unwrap();

        let error = check_daemon_pod(404).await.unwrap_err();
        assert!(error.to_string().contains("default/p (its DaemonSet is gone)"), "{error}");
    }

    #[test]
    fn drain_refuses_running_pod_without_controller_or_with_empty_dir() {
        let scratch = json!([{"name": "scratch", "emptyDir": {}}]);
        for (kind, is_controller, volumes, phase, expected) in [
            ("ReplicaSet", true, json!([]), "Running", None),
            ("ReplicaSet", true, scratch.clone(), "Running", Some("emptyDir volume")),
            ("ConfigMap", false, json!([]), "Pending", Some("no controller")),
            ("ConfigMap", false, scratch.clone(), "Succeeded", None),
            ("DaemonSet", false, scratch.clone(), "Running", Some("no controller, emptyDir volume")),
            ("DaemonSet", true, scratch, "Running", None),
        ] {
            let owner = json!({"apiVersion": "v1", "kind": kind, "name": "o", "uid": "u", "controller": is_controller});
            let pod = json!({"metadata": {"ownerReferences": [owner]},
                "spec": {"containers": [], "volumes": volumes}, "status": {"phase": phase}});
            let pod: Pod = serde_json::from_value(pod).unwrap();
            assert_eq!(eviction_loss(&pod), expected, "{kind} {phase}");
        }
    }

    #[test]
    fn drain_skips_daemon_set_and_terminated_pods() {
        let pod = |owner: &str, phase: &str| {
            let owner =
                json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "u", "controller": true});
            let pod =
                json!({"metadata": {"name": "p", "ownerReferences": [owner]}, "status": {"phase": phase}});
            serde_json::from_value::<Pod>(pod).unwrap()
        };
        assert!(needs_eviction(&pod("ReplicaSet", "Running")) && needs_eviction(&pod("Job", "Pending")));
        assert!(!needs_eviction(&pod("DaemonSet", "Running")) && !needs_eviction(&pod("Job", "Succeeded")));
    }
}
