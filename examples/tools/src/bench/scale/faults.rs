//! The fault phases of the scale benchmark: a list storm, a control plane restart and node loss.

use std::rc::Rc;

use futures::future::join_all;
use http::Method;
use serde_json::json;
use tokio::time::Instant;

use super::client::SimulatedClient;
use super::encoding::Encoding;
use super::harness::{FIRST_NON_NODE_CLIENT, ScaleHarness};
use super::objects::node_name;
use super::observer::ObservedPodsAndNodes;
use super::stats::ClientStats;
use crate::Failure;

const LISTERS: usize = 50;
/// How long the cluster is observed after a restart, in seconds. It exceeds the node monitor grace period.
const POST_RESTART_SECONDS: f64 = 60.0;

/// Lists all pods concurrently as users subject to API Priority and Fairness, retrying rejected requests.
pub(super) async fn list_storm(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let binding = json!({"metadata": {"name": "listers"}, "roleRef": {"kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "Group", "name": "listers"}]});
    harness
        .admin
        .write(Method::POST, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding)
        .await;
    let identity = |number| harness.control_plane.identity(&format!("lister-{number}"), "listers");
    let identities = (0..LISTERS).map(identity).collect::<Result<Vec<_>, _>>()?;
    let rejected =
        harness.on_own_thread("50 lists", async move || list_concurrently(identities).await).await?;
    harness.admin.stats.rejected.update(|count| count + rejected);
    harness.end_phase("list-storm").map(drop)
}

/// Lists all pods once per identity, and returns the number of rejected requests.
async fn list_concurrently(identities: Vec<rustls::ClientConfig>) -> usize {
    let stats = Rc::<ClientStats>::default();
    let list = async |(tls, number): (rustls::ClientConfig, usize)| {
        let client = SimulatedClient::new(number, tls, Encoding::Json, Rc::clone(&stats));
        while client.drain("/api/v1/pods", Encoding::Json).await.is_err() {
            client.back_off().await;
        }
    };
    join_all(identities.into_iter().zip(FIRST_NON_NODE_CLIENT + 10..).map(list)).await;
    stats.rejected.get()
}

/// Kills and restarts the control plane, so that all nodes reconnect at once. The phase `outage` lasts until the
/// API server is ready, and the phase `restart` from then on.
pub(super) async fn restart(harness: &mut ScaleHarness) -> Result<(), Failure> {
    harness.control_plane.crash().await?;
    harness.api_ready().await?;
    harness.admin.stats.ready_at.set(Some(Instant::now()));
    let outage = harness.elapsed();
    harness.record("restart-api-ready-s", outage);
    harness.end_phase("outage")?;
    let app = harness.apps.last().ok_or("no Deployment")?;
    let running = running(&harness.observed.borrow());
    let path = app.path();
    let replicas = app.replicas;
    // Scaling up by one pod shows that the controllers, scheduler and nodes have recovered.
    for more in [1, 0] {
        harness.admin.write(Method::PATCH, &path, &json!({"spec": {"replicas": replicas + more}})).await;
        harness.wait_until("a pod after the restart", |state| self::running(state) == running + more).await?;
    }
    harness.record("restart-scaled-s", outage + harness.elapsed());
    let end = harness.elapsed() + POST_RESTART_SECONDS;
    while harness.elapsed() < end {
        harness.pause("the aftermath").await?;
    }
    harness.end_phase("restart").map(drop)
}

fn running(state: &ObservedPodsAndNodes) -> usize {
    ["first", "second", "daemon"].into_iter().map(|wave| state.done(wave)).sum()
}

/// Stops a third of the nodes, across all zones, until all their pods are marked not ready, then restarts
/// them before the pods are evicted.
pub(super) async fn lose_nodes(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let size = harness.size;
    let lost = harness.size / 3;
    let before = running(&harness.observed.borrow());
    let mut pods = 0;
    for (node, tasks) in harness.nodes.iter_mut().take(lost) {
        tasks.abort_all();
        pods += node.pods.take().values().filter(|pod| pod.is_long_running).count();
    }
    harness.observed.borrow_mut().lost = (0..lost).map(node_name).collect();
    harness.wait_until("lost nodes to be NotReady", |state| state.ready_nodes.len() <= size - lost).await?;
    harness.record("lost-nodes-noticed-s", harness.elapsed());
    harness.wait_until("their pods to be not ready", |state| running(state) <= before - pods).await?;
    harness.end_phase("lost-nodes")?;
    let back = (0..lost).map(|number| harness.start_node(number)).collect::<Result<Vec<_>, _>>()?;
    harness.nodes.splice(..lost, back);
    harness
        .wait_until("nodes to be back", |state| state.ready_nodes.len() == size && running(state) == before)
        .await?;
    harness.observed.borrow_mut().lost.clear();
    harness.end_phase("nodes-back").map(drop)
}
