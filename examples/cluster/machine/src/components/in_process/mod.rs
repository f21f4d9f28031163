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
use k8s_openapi::api::core::v1::Pod;
use kube_cluster_compose::wrap::WrapperAdapter;
use kube_node::seam::Runtime;

use crate::host::directory::readable_entries;
use crate::host::local_node::LocalNode;
use crate::resolve::specs::NodeSpec;
use runtime::InProcessRuntime;

/// Wraps a container runtime so that it also hosts the in-process containers.
pub(super) fn wrap_runtime(inner: Arc<dyn Runtime>, node: &LocalNode, pods: &[Pod]) -> Arc<dyn Runtime> {
    remove_stale_logs(&node.data_dir.join("logs"), &node.name, pods);

    let runtime = InProcessRuntime::new(inner, Timestamp::now(), exec::environment(&node.data_dir));
    Arc::new(WrapperAdapter(runtime))
}

/// Returns the static pods of this process. `command` is its command line, if it runs the control plane.
pub(super) fn component_pods(spec: &NodeSpec, command: Option<&[String]>) -> Vec<Pod> {
    let since = format!("{} on {}", Timestamp::now(), spec.local().name);
    let mut all = pods::scrape_targets(spec, &since);
    if let Some(command) = command {
        all.extend(pods::control_plane_pods(spec, command, &since));
    }
    all
}

/// Removes the pod logs of earlier processes, whose pods had other UIDs. A kubelet with the fake runtime does
/// not clean them up.
fn remove_stale_logs(dir: &Path, node_name: &str, pods: &[Pod]) {
    for entry in readable_entries(dir) {
        // A pod's log directory is named `NAMESPACE_NAME_UID`, and a static pod's name ends in that of its node.
        let name = entry.file_name().to_string_lossy().into_owned();
        let mut roles = pods.iter().filter_map(|pod| pod.metadata.name.as_ref());
        if roles.any(|role| name.starts_with(&format!("kube-system_{role}-{node_name}_"))) {
            // Best effort: a leftover log directory is harmless.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}
