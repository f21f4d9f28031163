//! Executes the steps of `cluster leave`.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::DeleteParams;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::failure::Refusal;
use kube_cluster_programs::reach;
use kube_cluster_programs::state_dir::{StateDir, holder};
use rustix::process::{Signal, getpid, kill_process};
use tokio::time::{Instant, sleep};

use super::plan::{LeavePlanInput, LeaveStep, needs_force};
use super::{LeaveProcedure, files};
use crate::components::admin_client::admin_client_at;
use crate::components::ha::EtcdMembershipClient;
use crate::components::health::observe::within;
use crate::components::static_pods::{self, ROLES};
use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;
use crate::procedures::clean;
use crate::procedures::drain::{check_pods, drain};
use crate::procedures::report::Reporter;
use crate::state::pki;
use crate::state::role::{LeaveMarker, MachineRole, PersistedJoinState};

/// How long to wait for the node's process to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct LeaveExecutor<'a, F> {
    leave: &'a LeaveProcedure,
    records: &'a PersistedJoinState,
    facts: &'a LeavePlanInput,
    remove_service: F,
    reporter: &'a Reporter,
    /// The data directory's lock, which keeps the machine from starting while it leaves.
    lock: Option<StateDir>,
    server: String,
    /// Whether `--force` skipped a failed etcd member removal. If so, the data is kept even though the plan
    /// deletes it.
    is_still_member: bool,
}

impl<'a, F: AsyncFn() -> Result<(), Failure>> LeaveExecutor<'a, F> {
    pub(super) fn new(
        leave: &'a LeaveProcedure,
        records: &'a PersistedJoinState,
        facts: &'a LeavePlanInput,
        remove_service: F,
        reporter: &'a Reporter,
    ) -> Result<Self, Failure> {
        // A running machine holds the lock until the step that stops it.
        let lock =
            if facts.is_running || leave.dry_run { None } else { Some(StateDir::lock(&leave.data_dir)?) };
        Ok(Self {
            leave,
            records,
            facts,
            remove_service,
            reporter,
            lock,
            server: facts.server.clone(),
            is_still_member: false,
        })
    }

    /// Returns the URL of an API server of the cluster that the machine has left.
    pub(super) fn server(&self) -> &str {
        &self.server
    }

    /// Refuses steps that would lose a pod or its data. Deleting the Node does that too, without a drain.
    pub(super) async fn refuse_lost_pods(&self, steps: &[LeaveStep]) -> Result<(), Failure> {
        let server = steps.iter().find_map(|step| match step {
            LeaveStep::Drain { server } | LeaveStep::DeleteNode { server } => Some(server),
            _ => None,
        });
        let Some(server) = server else { return Ok(()) };

        let checked = within(LIST_TIMEOUT, self.check_pods(server)).await;
        self.ignore_if_forced(checked)
    }

    async fn check_pods(&self, server: &str) -> Result<(), Failure> {
        // The usual admin client may renew its certificate, and a dry run writes no file.
        let is_worker = matches!(self.records.role, MachineRole::Worker | MachineRole::Enrolling);
        let client = if self.leave.dry_run && !is_worker {
            admin_client_at(&self.leave.data_dir, server).await?
        } else {
            self.client(server).await?
        };
        check_pods(&client, &self.facts.node).await
    }

    pub(super) async fn apply(&mut self, step: LeaveStep) -> Result<(), Failure> {
        let dir = self.leave.data_dir.as_path();
        match step {
            LeaveStep::Override(obstacle) => self.reporter.say(&format!("  continuing: {obstacle}")),
            LeaveStep::Drain { server } => self.ignore_if_forced(self.drain(&server).await)?,
            LeaveStep::StopProcess => self.lock = Some(self.stop_machine().await?),
            LeaveStep::DeleteNode { server } => self.ignore_if_forced(self.delete_node(&server).await)?,
            LeaveStep::StopRoles => {
                // etcd keeps running until its member is removed.
                let [_etcd, components @ ..] = ROLES;
                static_pods::stop(&LocalNode::detect(&self.machine()?), &components).await?;
            }
            LeaveStep::RemoveMember { id, through } => {
                let removed = self.remove_member(&id, through).await;
                self.is_still_member = removed.is_err();
                self.ignore_if_forced(removed)?;
            }
            LeaveStep::RecordDeparture(LeaveMarker { server, keeps_data }) => {
                self.server.clone_from(&server);
                let keeps_data = keeps_data || self.is_still_member;
                files::record_departure(dir, LeaveMarker { server, keeps_data })?;
            }
            LeaveStep::CleanHost => {
                let machine = MachineConfig { backends: self.leave.backends.clone(), ..self.machine()? };
                clean::clean_locked(&machine, self.reporter).await?;
            }
            LeaveStep::SetDataAside => files::set_data_aside(dir, self.reporter)?,
            LeaveStep::RemoveFiles => {
                if self.is_still_member {
                    files::set_data_aside(dir, self.reporter)?;
                }
                files::remove(dir, self.reporter)?;
            }
            LeaveStep::RemoveService => (self.remove_service)().await?,
            LeaveStep::Forget => files::remove_records(dir)?,
        }
        Ok(())
    }

    fn machine(&self) -> Result<MachineConfig, Failure> {
        match (&self.records.joined, &self.records.membership) {
            (Some(joined), None) => Ok(joined.apply(MachineConfig::new(&self.leave.data_dir))),
            _ => MachineConfig::stored(&self.leave.data_dir),
        }
    }

    async fn client(&self, server: &str) -> Result<Client, Failure> {
        match (self.records.role, &self.records.joined) {
            (MachineRole::Worker | MachineRole::Enrolling, Some(joined)) => {
                joined.node_client(&self.leave.data_dir).await
            }
            _ => pki::admin_client(&self.machine()?.data_dir, server).await,
        }
    }

    async fn stop_machine(&self) -> Result<StateDir, Failure> {
        let dir = &self.leave.data_dir;
        let Some(machine) = self.leave.running_machine() else { return stop_process(dir).await };

        machine.stop();
        wait_for_lock(dir).await
    }

    async fn drain(&self, server: &str) -> Result<(), Failure> {
        let node = &self.facts.node;
        let mut progress = self.reporter.new_timer();
        progress.say(&format!("draining node {node}"));
        drain(&self.client(server).await?, node, self.leave.timeout, &progress).await?;
        progress.ready("pods", "none is left");
        Ok(())
    }

    async fn delete_node(&self, server: &str) -> Result<(), Failure> {
        let nodes = objects::all::<Node>(&self.client(server).await?);
        match nodes.delete(&self.facts.node, &DeleteParams::default()).await {
            Ok(_) => Ok(()),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    async fn remove_member(&self, id: &str, through: IpAddr) -> Result<(), Failure> {
        let membership = self.records.membership.as_ref().ok_or("this machine has no etcd member")?;
        EtcdMembershipClient::new(&self.leave.data_dir, membership)?.remove(id, through).await
    }

    fn ignore_if_forced(&self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        let Err(error) = outcome else { return Ok(()) };
        let obstacle = reach::explained(&*error);
        if !self.leave.force {
            return Err(needs_force(&self.server, &obstacle).into());
        }
        self.reporter.say(&format!("  continuing: {obstacle}"));
        Ok(())
    }
}

/// Refuses if the machine runs in this process, which [`stop_process`] would terminate.
pub(crate) fn refuse_own_process(dir: &Path) -> Result<(), Refusal> {
    if holder(dir) != Some(getpid()) {
        return Ok(());
    }

    let dir = dir.display();
    Err(Refusal::Final(format!("this process uses {dir}; nothing was changed: stop the machine first")))
}

/// Terminates the process that holds the data directory's lock, then acquires the lock.
pub(crate) async fn stop_process(dir: &Path) -> Result<StateDir, Failure> {
    if let Some(process) = holder(dir) {
        kill_process(process, Signal::TERM).map_err(|error| format!("stopping the kubelet: {error}"))?;
    }
    wait_for_lock(dir).await
}

/// Acquires the data directory's lock once a machine that is stopping has released it.
pub(crate) async fn wait_for_lock(dir: &Path) -> Result<StateDir, Failure> {
    let started = Instant::now();
    loop {
        match StateDir::lock(dir) {
            Err(_) if started.elapsed() <= STOP_TIMEOUT => sleep(LOCK_POLL_INTERVAL).await,
            lock => return lock,
        }
    }
}
