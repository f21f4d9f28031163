//! Runs the steps of a join, a leave or a stop that need a node's network and files.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::logging::LogSetup;
use kube_cluster_programs::node_role::reopen_embedded;
use kube_cluster_programs::{reach, roles, state_dir};
use kube_node::seam::{Runtime, SandboxFilter};
use rustix::process::{Signal, kill_process};
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;

use crate::config::MachineConfig;
use crate::named::NodeRole;
use crate::named::layout::NODE_DATA_DIR;
use crate::named::protocol::JoinCredentials;
use crate::procedures::LeaveProcedure;
use crate::procedures::admin::{ClusterAdminAccess, IssuedToken, JoinRole};
use crate::procedures::leave::wait_for_lock;
use crate::procedures::termination::terminate;

/// A directory that keeps the node's first process from restarting the machine.
pub(super) const NO_RESTART_MARKER: &str = "/run/cluster/leaving";
const TOKEN_TTL: Duration = Duration::from_mins(30);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
const FORCED_DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub(in crate::named) enum AdminRequest {
    Issue(NodeRole),
    Leave { force: bool },
    StopPods { max_grace_period: Duration },
}

pub(in crate::named) type AdminResponse = Option<JoinCredentials>;

/// Prints the response, or the cause of a failure, as JSON.
pub(in crate::named) fn run(request: &OsStr) -> ExitCode {
    roles::main_on(Builder::new_current_thread(), LogSetup::command(), |_shutdown| async {
        let response = match serde_json::from_slice(request.as_encoded_bytes())? {
            AdminRequest::Issue(role) => issue(role).await.map(Some),
            AdminRequest::Leave { force } => leave(force).await.map(|()| None),
            AdminRequest::StopPods { max_grace_period } => stop_pods(max_grace_period).await.map(|()| None),
        };

        let response = response.map_err(|error| reach::explained(&*error));
        Ok(writeln!(io::stdout(), "{}", serde_json::json!(response))?)
    })
}

pub(super) async fn issue(role: NodeRole) -> Result<JoinCredentials, Failure> {
    let role = match role {
        NodeRole::ControlPlane => JoinRole::ControlPlane,
        NodeRole::Worker => JoinRole::Worker,
    };
    let admin = ClusterAdminAccess::new(NODE_DATA_DIR.into(), None);
    let IssuedToken { token, request, .. } =
        admin.issue_token(role, TOKEN_TTL, Some("cluster create".into())).await?;

    Ok(JoinCredentials {
        address: request.address,
        token: format!("{}.{}", token.id(), token.secret()),
        ca_hash: request.ca_hash.map(|hash| hash.to_string()),
        certificate_key: request.certificate_key.map(|key| key.to_string()),
    })
}

async fn leave(force: bool) -> Result<(), Failure> {
    let timeout = if force { FORCED_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT };
    let procedure =
        LeaveProcedure { data_dir: NODE_DATA_DIR.into(), timeout, force, ..LeaveProcedure::default() };

    fs::create_dir_all(NO_RESTART_MARKER)?;
    if let Err(error) = procedure.execute().await {
        // The node stays, so its machine has to restart again. The procedure's error is the one to report.
        let _ = fs::remove_dir(NO_RESTART_MARKER);
        return Err(error.into());
    }
    Ok(())
}

/// If the caller has been interrupted and does not kill the node next, the machine starts again with its pods.
async fn stop_pods(max_grace_period: Duration) -> Result<(), Failure> {
    fs::create_dir_all(NO_RESTART_MARKER)?;
    let outcome = terminate_without_machine(Path::new(NODE_DATA_DIR), max_grace_period).await;
    fs::remove_dir(NO_RESTART_MARKER)?;
    outcome
}

async fn terminate_without_machine(dir: &Path, max_grace_period: Duration) -> Result<(), Failure> {
    // The kubelet would restart the containers. It is killed, because a shutdown may wait for peers that stop too.
    if let Some(machine) = state_dir::holder(dir) {
        let _gone = kill_process(machine, Signal::KILL);
    }
    let _lock = wait_for_lock(dir).await?;

    let pod_cidr = MachineConfig::stored(dir)?.cidrs().pods;
    let runtime: Arc<dyn Runtime> = Arc::new(reopen_embedded(dir, &[pod_cidr]).await?);
    let sandboxes = runtime.sandboxes(&SandboxFilter::default()).await?;
    terminate(&runtime, sandboxes, max_grace_period).await
}
