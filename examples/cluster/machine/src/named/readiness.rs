//! The last steps of a start, which use the API.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, ServiceAccount};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use kube_cluster_compose::{CONTROL_PLANE_LABEL, Failure, objects, volumes};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::{ClusterSpec, NamedNode, NodeRole, registry, supervisor};
use crate::BuiltinComponent;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const STARTUP_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Creates the objects of a new cluster.
pub(super) async fn initialize(
    client: &Client,
    spec: &ClusterSpec,
    nodes: &[NamedNode],
) -> Result<(), Failure> {
    for node in nodes {
        set_labels(client, node).await?;
    }

    if spec.standard_storage_class && spec.first_machine()?.settings().has(BuiltinComponent::LocalStorage) {
        let mut class = volumes::local_path_class(false);
        class.metadata.name = Some("standard".to_owned());
        let class = serde_json::to_value(class)?;
        let classes = objects::all::<StorageClass>(client);
        retry(|| objects::ensure(&classes, class.clone())).await?;
    }

    let Some(name) = &spec.registry else { return Ok(()) };
    let endpoint = supervisor::registry_endpoint(name)?;
    retry(|| registry::announce(client, name, endpoint)).await
}

/// Sets a node's labels, which may be ones that a kubelet cannot set.
pub(super) async fn set_labels(client: &Client, node: &NamedNode) -> Result<(), Failure> {
    let mut labels = node.spec.labels.clone();
    if node.role() == NodeRole::ControlPlane {
        labels.entry(CONTROL_PLANE_LABEL.to_owned()).or_default();
    }

    let nodes = objects::all::<Node>(client);
    let patch = Patch::Merge(json!({"metadata": {"labels": labels}}));
    retry(|| async { Ok(nodes.patch(&node.name, &PatchParams::default(), &patch).await.map(drop)?) }).await
}

/// Waits until a pod is admitted to the default namespace, and can be scheduled to each of `nodes`.
pub(super) async fn wait(client: &Client, spec: &ClusterSpec, nodes: &[NamedNode]) -> Result<(), Failure> {
    let accounts = objects::namespaced::<ServiceAccount>(client, "default");
    retry(|| async { Ok(accounts.get("default").await.map(drop)?) }).await?;

    for node in nodes {
        // A node that uses CNI plugins is not Ready until the user has installed one, which follows the start.
        if !spec.machine(node)?.node.cni.is_on() {
            retry(|| check_node(client, &node.name)).await?;
        }
    }
    Ok(())
}

/// Whether most control plane nodes run once `starting` does.
pub(super) fn has_quorum_with(starting: &NamedNode, nodes: &[NamedNode]) -> bool {
    let members = nodes.iter().filter(|node| node.role() == NodeRole::ControlPlane);
    let running = members.clone().filter(|node| node.name == starting.name || node.is_running());
    running.count() * 2 > members.count()
}

async fn check_node(client: &Client, name: &str) -> Result<(), Failure> {
    let node = Api::<Node>::all(client.clone()).get(name).await?;
    let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
    let taints = node.spec.and_then(|spec| spec.taints).unwrap_or_default();

    let is_ready =
        conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let is_tainted = taints.iter().any(|taint| STARTUP_TAINTS.contains(&taint.key.as_str()));
    if !is_ready || is_tainted {
        return Err(format!("the node {name} is not Ready").into());
    }

    // Logs and exec need the kubelet's serving certificate, which is issued after the node has registered.
    let request = http::Request::get(format!("/api/v1/nodes/{name}/proxy/healthz")).body(Vec::new())?;
    client.request_text(request).await.map_err(|error| format!("the kubelet of {name}: {error}"))?;
    Ok(())
}

/// Repeats `attempt` until it succeeds. The deadline also interrupts an attempt that hangs, and the error is then that
/// of the last completed one.
async fn retry<F: Future<Output = Result<(), Failure>>>(attempt: impl Fn() -> F) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    let mut cause = Failure::from("the API server does not respond");

    while Instant::now() < deadline {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => cause = error,
            Err(_elapsed) => break,
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(cause)
}
