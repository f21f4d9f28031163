//! The roles that work in this process, shown as the static pods that a control plane has elsewhere.
//!
//! Each is a pod of the node whose one container is this very process: it runs since the process does, its log is what the role says, and
//! `kubectl exec` runs this program's own tools beside it. Nothing else runs for it, and only the end of the process ends it.

mod exec;
mod images;
mod pods;
mod runtime;
mod store;

use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_cluster_compose::wrap::Wrapped;
use kube_node::Agent;
use kube_node::seam::Runtime;

use crate::MachineConfig;
use runtime::InProcessRuntime;

pub(super) use store::serve as serve_store;

/// A runtime that also has the containers that are this process.
pub(super) fn host(inner: Arc<dyn Runtime>, machine: &MachineConfig) -> Arc<dyn Runtime> {
    forget_logs(&machine.data_dir.join("logs"), &machine.node_name());
    Arc::new(Wrapped(InProcessRuntime::new(inner, Timestamp::now(), exec::environment(machine))))
}

/// Lets the kubelet of this machine's node show them.
pub(super) fn show(agent: Agent, machine: &MachineConfig) -> Result<Agent, Failure> {
    let command: Vec<String> =
        std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
    let since = format!("{} on {}", Timestamp::now(), machine.node_name());
    Ok(agent.with_static_pods(pods::pods(machine, &command, &since)?)?)
}

/// Removes the logs of earlier processes, whose pods were others: a kubelet that simulates containers leaves them.
fn forget_logs(folder: &Path, host: &str) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if pods::ROLES.iter().any(|role| name.starts_with(&format!("kube-system_{role}-{host}_"))) {
            // One that stays does no harm.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}
