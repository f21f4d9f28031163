//! Empties a node, as `kubectl drain` does.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, EvictParams, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use serde_json::json;
use tokio::time::{Instant, sleep};

/// Between two looks at the pods.
const PAUSE: Duration = Duration::from_secs(1);

/// Lets the node take no more pods and evicts those that it has; waits until they have ended.
pub(super) async fn drain(client: &Client, node: &str, timeout: Duration) -> Result<(), Failure> {
    let unschedulable = Patch::Merge(json!({"spec": {"unschedulable": true}}));
    objects::all::<Node>(client).patch(node, &PatchParams::default(), &unschedulable).await?;
    let (pods, began) = (Api::<Pod>::all(client.clone()), Instant::now());
    let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
    loop {
        let left: Vec<_> = pods.list(&on_node).await?.into_iter().filter(goes).collect();
        if left.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= timeout {
            let names: Vec<_> = left.iter().map(name).collect();
            return Err(format!(
                "failed to evict pods: {}. A PodDisruptionBudget may be blocking them. The node stays cordoned until `kubectl uncordon {node}`",
                names.join(", ")
            )
            .into());
        }
        for pod in left.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
            evict(client, pod).await?;
        }
        sleep(PAUSE).await;
    }
}

fn name(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any())
}

/// Whether a pod has to go first: not one that has ended, nor one that every node has.
fn goes(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let is_daemon = pod.owner_references().iter().any(|owner| owner.kind == "DaemonSet");
    let is_mirror = pod.annotations().contains_key("kubernetes.io/config.mirror");
    !is_daemon && !is_mirror && !matches!(phase, Some("Succeeded" | "Failed"))
}

async fn evict(client: &Client, pod: &Pod) -> Result<(), Failure> {
    let pods = Api::<Pod>::namespaced(client.clone(), &pod.namespace().unwrap_or_default());
    match pods.evict(&pod.name_any(), &EvictParams::default()).await {
        // Gone already, or its budget does not allow it yet.
        Err(kube::Error::Api(status)) if [404, 429].contains(&status.code) => Ok(()),
        evicted => Ok(evicted.map(drop)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_of_daemons_and_those_that_have_ended_hold_up_nobody() {
        let pod = |owner: &str, phase: &str| {
            let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "u"});
            let pod =
                json!({"metadata": {"name": "p", "ownerReferences": [owner]}, "status": {"phase": phase}});
            serde_json::from_value::<Pod>(pod).unwrap()
        };
        assert!(goes(&pod("ReplicaSet", "Running")) && goes(&pod("Job", "Pending")));
        assert!(!goes(&pod("DaemonSet", "Running")) && !goes(&pod("Job", "Succeeded")));
    }
}
