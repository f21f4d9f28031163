//! Hollow nodes and a trivial scheduler, which bind, ready and delete each pod as fast as possible.

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use kube_ctrl_informer::{Event, Source, decode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::harness::ControllerHarness;
use crate::Failure;

/// The number of pods processed concurrently.
const POD_WORKERS: usize = 16;
const HEARTBEAT: Duration = Duration::from_secs(10);
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

/// Running hollow nodes, which stop on drop.
pub(super) struct HollowNodes {
    _tasks: JoinSet<()>,
}

impl HollowNodes {
    /// Registers `count` nodes and starts their heartbeats and pod handling.
    pub(super) async fn start(harness: &ControllerHarness, count: usize) -> Result<Self, Failure> {
        let object = |number| json!({"metadata": {"name": name(number)}});
        harness.create_many("/api/v1/nodes", count, object).await?;
        harness.create_many(LEASES, count, object).await?;
        let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady"}]}});
        for number in 0..count {
            patch(&harness.client, &format!("/api/v1/nodes/{}/status", name(number)), &ready).await?;
        }
        let mut tasks = JoinSet::new();
        tasks.spawn(renew_leases(harness.client.clone(), count));
        tasks.spawn(sync_pods(harness.client.clone(), count));
        Ok(Self { _tasks: tasks })
    }
}

fn name(number: usize) -> String {
    format!("node-{number}")
}

async fn patch(client: &Client, path: &str, body: &Value) -> Result<(), Failure> {
    let request = http::Request::patch(path).header("content-type", "application/merge-patch+json");
    client.request_text(request.body(body.to_string().into_bytes())?).await?;
    Ok(())
}

async fn renew_leases(client: Client, count: usize) {
    loop {
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
        for name in (0..count).map(name) {
            let renewal = json!({"spec": {"holderIdentity": name, "renewTime": now}});
            // A failed lease renewal is covered by the next one.
            _ = patch(&client, &format!("{LEASES}/{name}"), &renewal).await;
        }
        sleep(HEARTBEAT).await;
    }
}

async fn sync_pods(client: Client, nodes: usize) {
    let events = Source::all::<Pod>(client.clone(), 1).events(decode::<Pod>).enumerate();
    let work = events.for_each_concurrent(POD_WORKERS, |(number, event)| {
        let client = &client;
        async move {
            if let Event::Applied(pod) = event {
                // A failure means that the pod has changed, so another event will follow.
                _ = advance_pod(client, &pod, number, nodes).await;
            }
        }
    });
    work.await;
}

async fn advance_pod(client: &Client, pod: &Pod, number: usize, nodes: usize) -> Result<(), Failure> {
    let pods = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    let is_bound = pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let pod_name = &pod.name_any();
    if pod.metadata.deletion_timestamp.is_some() {
        pods.delete(pod_name, &DeleteParams::default().grace_period(0)).await?;
    } else if !is_bound {
        let target = json!({"apiVersion": "v1", "kind": "Node", "name": name(number % nodes)});
        let binding = json!({"metadata": {"name": pod_name}, "target": target});
        pods.create_subresource::<_, Value>("binding", pod_name, &PostParams::default(), &binding).await?;
    } else if phase != Some("Running") {
        let status = Patch::Merge(json!({"status": running_status(number)}));
        pods.patch_status(pod_name, &PatchParams::default(), &status).await?;
    }
    Ok(())
}

/// Returns the status that a kubelet reports for a ready pod.
fn running_status(number: usize) -> Value {
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let [.., high, middle, low] = number.to_be_bytes();
    let address = format!("10.{high}.{middle}.{low}");
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|name| json!({"type": name, "status": "True", "lastTransitionTime": now}));
    let image = "registry.k8s.io/pause";
    let id = format!("{image}@sha256:278fb9dbcca9518083ad1e11276933a2e96f23de604a3a08cc3c80002767d24c");
    let container = json!({"name": "main", "ready": true, "started": true, "restartCount": 0, "image": image, "imageID": id,
        "state": {"running": {"startedAt": now}}});
    json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "startTime": now, "conditions": conditions,
        "containerStatuses": [container]})
}
