//! Stops the pods of a machine whose kubelet has ended.

use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_node::seam::{Runtime, SandboxStatus};

use crate::components::static_pods::Role;

/// Stops the containers of `sandboxes` as the kubelet would, unless `max_grace_period` is zero. The
/// control plane keeps running, since pods may need it to shut down, and it survives a kill.
pub(crate) async fn terminate(
    runtime: &Arc<dyn Runtime>,
    mut sandboxes: Vec<SandboxStatus>,
    max_grace_period: Duration,
) -> Result<(), Failure> {
    if max_grace_period.is_zero() {
        return Ok(());
    }

    sandboxes.retain(|sandbox| !is_control_plane(sandbox));
    Ok(kube_node::stop_pods(runtime, &sandboxes, max_grace_period).await?)
}

fn is_control_plane(sandbox: &SandboxStatus) -> bool {
    let component = sandbox.labels.get("component");
    sandbox.pod.namespace == "kube-system" && component.is_some_and(|name| Role::from_name(name).is_some())
}
