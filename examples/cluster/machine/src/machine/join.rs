//! Joins additional machines to a cluster as nodes, and restarts nodes that have already joined.

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::etcd::EtcdOptions;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;

use super::lifecycle::{Interrupted, Lifecycle, RunningMachine};
use super::{start, worker};
use crate::components::restart::RestartRequest;
use crate::components::{encryption, maintenance};
use crate::config::{ControlPlaneConfig, JoinRequest, MachineConfig, RuntimeChoice, StoreChoice};
use crate::host::neighbors;
use crate::procedures::join::{self, JoinOutcome};
use crate::resolve::{AwaitingSettings, custom_runtime};
use crate::state::history::DataDirState;
use crate::state::joined::{JoinRecord, has_joined};
use crate::state::membership::ControlPlaneMembership;
use crate::state::{last_runtime, pki};

pub(super) async fn run(
    machine: MachineConfig,
    request: &JoinRequest,
    lifecycle: &Lifecycle,
) -> Result<(), Failure> {
    let dir = machine.data_dir.clone();
    let inspected = DataDir::inspect(&dir)?;
    inspected.check()?;
    DataDirState::read(&dir)?;
    neighbors::refuse_copy_of_running(&dir)?;

    let machine = with_runtime(machine)?.for_start()?;
    last_runtime::check_custom(&machine).with_kind(ErrorKind::WrongRuntime)?;
    neighbors::refuse_second_runtime(&machine)?;

    let maintenance = machine.maintenance.or_stored(&dir)?;
    let machine = MachineConfig { maintenance, backends: machine.backends.opening_store_once(), ..machine };

    let next = lifecycle
        .shutdown
        .run_until_cancelled(Box::pin(join::run(&machine, request, &lifecycle.progress())))
        .await;

    match next.ok_or(Interrupted)?? {
        JoinOutcome::Nothing => Ok(()),
        JoinOutcome::StartOwnCluster => start::run(machine, lifecycle).await,
        JoinOutcome::StartNode { joined, lock } => {
            lifecycle.keep_lock(lock);
            lifecycle
                .run(async |supervisor, progress| {
                    let started = start(machine, *joined, request, lifecycle, supervisor, progress).await;
                    inspected.record_created();
                    started
                })
                .await
        }
    }
}

/// Fills in the data directory's runtime. Fails unless the node would run real containers, or was asked not to.
pub(super) fn with_runtime(machine: MachineConfig) -> Result<MachineConfig, Failure> {
    with_runtime_as(machine, host::is_root())
}

fn with_runtime_as(mut machine: MachineConfig, is_root: bool) -> Result<MachineConfig, Failure> {
    machine.node.check_joining_runtime()?;
    if machine.backends.has_runtime() {
        return Ok(machine);
    }

    // An unreadable record is left for the join to report.
    let joined = JoinRecord::read(&machine.data_dir).ok().flatten();
    let remembered = joined.and_then(|joined| joined.node().runtime.clone());
    if machine.node.runtime.is_none() && remembered.is_none() {
        let recorded = last_runtime::apply(machine.clone()).node.concrete_runtime().cloned();

        // Filling in the default would rewrite `joined.json`, and a restart must need no free space.
        let is_default = has_joined(&machine.data_dir) && recorded == Some(RuntimeChoice::Embedded);
        if !is_default {
            machine.node.runtime = recorded;
        }
    }

    let runtime = machine.node.runtime.as_ref().or(remembered.as_ref());
    if !is_root && matches!(runtime, None | Some(RuntimeChoice::Embedded)) {
        return Err(ErrorKind::UnsupportedHost.because(
            "only root can join a cluster: use sudo, or pass --runtime fake for a node that simulates its containers",
        ));
    }
    Ok(machine)
}

async fn start(
    requested: MachineConfig,
    joined: JoinRecord,
    request: &JoinRequest,
    lifecycle: &Lifecycle,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<RunningMachine, Failure> {
    let requested = custom_runtime::open_joined(requested, &joined).await?;
    let name = joined.node_name.clone();
    let server = joined.server.clone();
    let dir = requested.data_dir.clone();

    let membership = ControlPlaneMembership::read(&dir)?;
    let shares_store = membership.as_ref().is_some_and(|membership| membership.shared_store.is_some());
    let ControlPlaneConfig { store, etcd, .. } = &requested.control_plane;
    if !shares_store && (*store != StoreChoice::Embedded || *etcd != EtcdOptions::default()) {
        tracing::warn!("--store and --etcd-* have no effect: this node does not use an external etcd");
    }

    let (machine, assembly) = match membership {
        Some(membership) => {
            request.hide_token()?;
            let pending = AwaitingSettings::joined(requested, &joined, &membership)?;
            maintenance::prepare(&pending.data_dir_spec(), progress).await?;

            if membership.is_new() {
                let admin = pki::admin_client(&dir, &joined.server).await?;
                encryption::fetch(&pending.encryption(), &admin).await?;
            }

            let node = pending.provisional_node();
            let store = if shares_store {
                Some(start::open_store(&pending.store(), &node, lifecycle, progress).await?)
            } else {
                None
            };
            let (machine, control_plane) =
                start::start_control_plane(pending, store, lifecycle, supervisor, progress).await?;

            let kubeconfig = &machine.control_plane.certificates.admin_kubeconfig;
            progress.say(&format!("\n{}", kube_cluster_programs::kubeconfig::export_hint(kubeconfig)));
            (machine, control_plane.assembly)
        }
        None => worker::start(requested, joined, request, &lifecycle.health, supervisor, progress).await?,
    };

    progress.say(&format!(
        "\n  This machine is the node {name} of {server}.\n\n  Ctrl-C stops the kubelet; containers keep running, and `cluster join` adopts them. `cluster leave` removes the node."
    ));
    let stop_message =
        "stopping; containers keep running, and `cluster join` with the same --data-dir adopts them"
            .to_owned();
    Ok(RunningMachine { machine, assembly, stop_message })
}

impl JoinRequest {
    /// Requests a restart without the bootstrap token on the command line, because the token may stay valid
    /// long after the join. Called once the machine can start without the token.
    pub(crate) fn hide_token(&self) -> Result<(), Failure> {
        match &self.restart_arguments {
            Some(arguments) => Err(RestartRequest::with_arguments(arguments.clone())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use kube_cluster_programs::data_dir::DataDirRecord;

    use super::*;

    #[test]
    fn join_without_root_simulates_only_on_request() {
        for (recorded, requested, expected) in [
            (None, None, Err("only root can join")),
            (None, Some(RuntimeChoice::Embedded), Err("only root can join")),
            (Some("rootless"), None, Err("only root can join")),
            (None, Some(RuntimeChoice::Auto), Err("cannot use --runtime auto")),
            (None, Some(RuntimeChoice::Fake), Ok(RuntimeChoice::Fake)),
            (Some("fake"), None, Ok(RuntimeChoice::Fake)),
        ] {
            let dir = tempfile::tempdir().unwrap();
            DataDir::inspect(dir.path()).unwrap().claim().unwrap();
            DataDirRecord::update(dir.path(), |record| record.runtime = recorded.map(str::to_owned)).unwrap();

            let mut machine = MachineConfig::new(dir.path());
            machine.node.runtime = requested;
            let outcome = with_runtime_as(machine, false);
            match expected {
                Ok(runtime) => assert_eq!(outcome.unwrap().runtime(), runtime),
                Err(text) => assert!(outcome.unwrap_err().to_string().contains(text), "{text}"),
            }
        }
    }

    #[test]
    fn joined_machine_keeps_runtime_that_only_its_data_dir_records() {
        let dir = tempfile::tempdir().unwrap();
        DataDir::inspect(dir.path()).unwrap().claim().unwrap();
        last_runtime::save(dir.path(), &RuntimeChoice::Fake).unwrap();

        let mut record = serde_json::json!(JoinRecord::example());
        record["runtime"] = serde_json::Value::Null;
        serde_json::from_value::<JoinRecord>(record).unwrap().write(dir.path()).unwrap();

        let machine = with_runtime_as(MachineConfig::new(dir.path()), false).unwrap();
        assert_eq!(machine.runtime(), RuntimeChoice::Fake);
    }
}
