//! Presents the in-process control plane components as the static pods that other clusters have.
//!
//! Each component is a pod on the node whose only container is this process. The container starts with the
//! process, its log is the component's log, and `kubectl exec` runs this binary's own tools. No extra process
//! runs for the pod, and it ends only when this process exits.

mod exec;
mod images;
mod pods;
mod runtime;

use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_cluster_compose::wrap::WrapperAdapter;
use kube_node::Kubelet;
use kube_node::seam::Runtime;

use crate::host::local_node::LocalNode;
use crate::resolve::specs::NodeSpec;
use runtime::InProcessRuntime;

/// Wraps a container runtime so that it also hosts the in-process containers.
pub(super) fn wrap_runtime(inner: Arc<dyn Runtime>, node: &LocalNode) -> Arc<dyn Runtime> {
    remove_stale_logs(&node.data_dir.join("logs"), &node.name);
    Arc::new(WrapperAdapter(InProcessRuntime::new(
        inner,
        Timestamp::now(),
        exec::environment(&node.data_dir),
    )))
}

/// Registers the in-process components as static pods with this node's kubelet.
pub(super) fn with_component_pods(
    agent: Kubelet,
    spec: &NodeSpec,
    command: &[String],
) -> Result<Kubelet, Failure> {
    let since = format!("{} on {}", Timestamp::now(), spec.local().name);
    Ok(agent.with_static_pods(pods::pods(spec, command, &since)?)?)
}

/// Removes the pod logs of earlier processes, whose pods had other UIDs. A kubelet with the fake runtime does
/// not clean them up.
fn remove_stale_logs(dir: &Path, node_name: &str) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if pods::COMPONENTS.iter().any(|role| name.starts_with(&format!("kube-system_{role}-{node_name}_"))) {
            // Best effort: a leftover log directory is harmless.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}
