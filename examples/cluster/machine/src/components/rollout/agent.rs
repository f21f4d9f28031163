//! The loop in which a machine follows the cluster's settings and takes its turn in a rollout.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use kube_cluster_compose::{ComponentAssembler, Failure};
use kube_ctrl_informer::next_poll;
use kube_ctrl_informer::outage::{self, Outage};
use tokio::time::{Instant, sleep_until};

use super::api::{RolloutApi, StoredRollout};
use super::coordinator::RolloutCoordinator;
use super::verdict::{self, TrialClock, with_equivalents};
use super::watch::RolloutWatch;
use super::{plan, revert};
use crate::components::health::{self, Condition, HealthBoard, Reason, checks, observe};
use crate::components::maintenance::backups;
use crate::components::restart::RestartRequest;
use crate::components::settings::SettingsFollower;
use crate::components::static_pods::generated_roles;
use crate::components::virtual_ips;
use crate::config::{ComponentOptions, RuntimeKind, StoreChoice, kubelet};
use crate::host::executable;
use crate::resolve::rollout::{check, headroom};
use crate::resolve::settings::SettingsSpec;
use crate::resolve::specs::HealthSpec;
use crate::state::rollout::{
    BinaryCheck, Change, InstalledBinary, LocalRollout, NodeFacts, NodeReport, Rollout, Trial, TrialState,
};
use crate::state::{disk_space, fence, history};

/// The poll interval while no rollout is running.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The poll interval during a rollout.
const ACTIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Tries a rollout's change on this machine, and reports the outcome on its Node.
pub(crate) struct RolloutAgent<'s> {
    spec: &'s SettingsSpec,
    health: &'s HealthSpec,
    board: &'s HealthBoard,
    dir: &'s Path,
    api: RolloutApi,
    /// `None` on a worker.
    coordinator: Option<RolloutCoordinator<'s>>,
    follower: SettingsFollower<'s>,
    watch: RolloutWatch,
    report: NodeReport,
    /// `None` unless the machine runs with the change of a trial.
    clock: Option<TrialClock>,
    /// The reason of the current fault, which is logged only once.
    logged_fault: Option<String>,
    /// Whether the last read of the cluster's record found a running rollout.
    is_rollout_running: bool,
}

impl<'s> RolloutAgent<'s> {
    pub(crate) fn new(
        spec: &'s SettingsSpec,
        health: &'s HealthSpec,
        board: &'s HealthBoard,
        options: &ComponentOptions,
        assembly: &ComponentAssembler,
    ) -> Self {
        let api = RolloutApi(assembly.admin_without_retries());
        let coordinator =
            if assembly.is_control_plane() { Some(RolloutCoordinator::new(spec, api.clone())) } else { None };
        let report = NodeReport {
            build: health::build().to_owned(),
            overrides: overridden_kubelet_fields(options),
            ..NodeReport::default()
        };

        Self {
            spec,
            health,
            board,
            dir: &spec.node.data_dir,
            coordinator,
            follower: SettingsFollower::new(spec, assembly),
            watch: RolloutWatch::new(api.0.clone(), &spec.node.name),
            api,
            report,
            clock: None,
            logged_fault: None,
            is_rollout_running: false,
        }
    }

    /// Runs until the machine must restart, and returns the [`RestartRequest`].
    pub(crate) async fn run(mut self) -> Failure {
        // A restart would lose an in-memory store.
        if self.spec.store.kind == StoreChoice::Memory {
            return std::future::pending().await;
        }

        let mut outage = Outage::default();
        loop {
            let local = LocalRollout::read(self.dir);
            self.board.report(Reason::SettingsRejected, local.rejected.iter().map(ToString::to_string));

            let polled = self.poll(&local).await;
            let has_succeeded = polled.is_ok();
            match polled {
                Ok(()) => outage = Outage::default(),
                Err(restart) if restart.is::<RestartRequest>() => return restart,
                Err(error) if local.trial.is_some() => {
                    outage::record_failure(&mut outage, "follow the rollout", &*error)
                }
                Err(error) => tracing::debug!(%error, "failed to poll for a rollout"),
            }

            if let Err(restart) = self.follower.restart_if_due().await {
                return restart;
            }

            if has_succeeded && self.is_settled(&local) {
                self.wait_for_change(&local).await;
            } else {
                let interval = if self.is_rollout_running { ACTIVE_INTERVAL } else { IDLE_INTERVAL };
                sleep_until(next_poll(interval)).await;
            }
        }
    }

    /// Whether only a change can give this control plane node work. A worker may not watch, so it keeps polling.
    fn is_settled(&self, local: &LocalRollout) -> bool {
        let has_work = self.is_rollout_running || local.trial.is_some() || !local.rejected.is_empty();
        self.coordinator.is_some() && self.follower.is_current() && !has_work
    }

    /// Skips the polls that would find nothing new. The coordinator's regular read of the Nodes is the resync.
    async fn wait_for_change(&mut self, local: &LocalRollout) {
        while !self.watch.has_changed_by(next_poll(IDLE_INTERVAL)).await {
            let is_due = self.coordinator.as_ref().is_none_or(RolloutCoordinator::is_node_cache_stale);
            let has_changed =
                self.board.working_services() != local.working_services || !local.is_stored_in(self.dir);

            if is_due || has_changed {
                return;
            }
        }
    }

    async fn poll(&mut self, local: &LocalRollout) -> Result<(), Failure> {
        // This comes first, because it must work without the API server.
        self.judge(local).await?;

        // A complete rollout has committed its settings, so in this order they are never older than it.
        let stored = self.api.read().await?;
        self.is_rollout_running = stored.running().is_some();
        LocalRollout::update(self.dir, |local| verdict::follow_end(local, stored.rollout.as_ref()))?;

        // The machine takes its turn even if it fails to coordinate, so those errors are returned last.
        let mut coordinated = Ok(());
        if let Some(coordinator) = &mut self.coordinator {
            let settings = self.api.settings().await?;
            let proposed = coordinator.propose(&stored, &settings).await;
            let advanced = coordinator.advance(&stored).await;
            coordinated = advanced.and(proposed);
        }

        self.take_part(&stored).await?;
        coordinated
    }

    /// Updates the state of the trial. The error may be the [`RestartRequest`] that reverts it.
    async fn judge(&mut self, local: &LocalRollout) -> Result<(), Failure> {
        // A trial of settings counts only once the machine has restarted with them.
        let running = &self.spec.cluster;
        let is_applied = local.trial_values().is_none_or(|values| running.with_values(values) == *running);
        let trial = match local.active_trial() {
            Some(trial) if is_applied => trial,
            _ => {
                self.clock = None;
                return Ok(());
            }
        };

        if self.clock.as_ref().is_some_and(|clock| clock.is_fresh(Instant::now())) {
            return Ok(());
        }

        // Only the services that worked before the trial can fail it.
        let mut unproven = self.board.unproven_services();
        unproven.retain(|service| local.working_services.contains(&service.reason));

        let mut conditions = self.conditions().await;
        conditions.extend(unproven);
        let fault = verdict::new_fault(&conditions, local);
        self.log_fault(fault);

        let clock = self.clock.get_or_insert_with(|| TrialClock::new(Instant::now()));
        let state = match &trial.binary {
            Some(binary) if *binary != history::binary_fingerprint() => {
                TrialState::Failed(format!("it has returned with another binary, {}", health::build()))
            }
            _ => clock.judge(&trial.change, fault, Instant::now()),
        };

        if let TrialState::Failed(cause) = &state
            && let Some(restart) = revert::revert(self.dir, cause)
        {
            return Err(restart);
        }

        let starts = if state == TrialState::Healthy { 0 } else { trial.starts };
        LocalRollout::update(self.dir, |local| local.trial = Some(Trial { state, starts, ..trial.clone() }))?;
        Ok(())
    }

    fn log_fault(&mut self, fault: Option<&Condition>) {
        if let Some(fault) = fault
            && self.logged_fault.as_ref() != Some(&fault.reason)
        {
            tracing::info!("the rollout waits for this machine: {}", fault.cause);
        }
        self.logged_fault = fault.map(|fault| fault.reason.clone());
    }

    /// Begins a trial if it is this machine's turn, and reports the machine's state on its Node.
    async fn take_part(&mut self, stored: &StoredRollout) -> Result<(), Failure> {
        let node = self.api.node(&self.spec.node.name).await?;
        self.report.binary = self.answer_binary_check(stored, &node).await;

        if let Some(trial) = LocalRollout::read(self.dir).trial {
            self.report.trial = trial.id.map(|id| (id, trial.state));
            return self.publish_report(&node).await;
        }

        if let Some(rollout) = stored.running()
            && self.has_turn(rollout)
        {
            return self.take_turn(rollout, &node).await;
        }

        self.report.trial = None;
        let reported = self.publish_report(&node).await;

        // A control plane node begins its own trial at a start, when it can no longer observe these.
        if self.coordinator.is_some() {
            LocalRollout::update(self.dir, |local| {
                local.earlier_faults = with_equivalents(node.faults);
                local.working_services = self.board.working_services();
            })?;
        }
        reported
    }

    /// Begins the trial and reports its state. For an upgrade, the error is the [`RestartRequest`] that applies it.
    async fn take_turn(&mut self, rollout: &Rollout, node: &NodeFacts) -> Result<(), Failure> {
        let state = self.begin(rollout, node).await;
        let has_begun = state == TrialState::Trying;
        self.report.trial = Some((rollout.id.clone(), state));
        let reported = self.publish_report(node).await;

        // The trial is saved, so the upgrade goes ahead even if the report has failed. Changed settings are the
        // follower's to restart for.
        if has_begun && let Change::Binary { build, .. } = &rollout.change {
            return Err(RestartRequest::upgrade(build));
        }
        reported
    }

    async fn publish_report(&self, node: &NodeFacts) -> Result<(), Failure> {
        if node.report.as_ref() == Some(&self.report) {
            return Ok(());
        }
        self.api.report(&node.name, &self.report).await
    }

    /// Returns the response to a pending check of the installed binary. Each check runs only once.
    async fn answer_binary_check(&self, stored: &StoredRollout, node: &NodeFacts) -> Option<BinaryCheck> {
        let id = stored.binary_check.as_ref()?;
        let result = match node.binary(id) {
            Some(reported) => reported.clone(),
            None => self.check_binary().await.map_err(|error| error.to_string()),
        };
        Some(BinaryCheck { id: id.clone(), result })
    }

    /// Saves the trial, unless the machine cannot or must not try the change.
    async fn begin(&mut self, rollout: &Rollout, node: &NodeFacts) -> TrialState {
        if let Err(error) = self.check(&rollout.change, node).await {
            return TrialState::Failed(error.to_string());
        }

        // While another etcd member is down, a restart of this one may cost the quorum.
        let mut conditions = self.conditions().await;
        if rollout.guards_quorum
            && let Some(fault) = conditions.iter().find(|condition| condition.is(Reason::MemberUnreachable))
        {
            return TrialState::Blocked(fault.cause.clone());
        }

        // The origin has already switched its pod network, so only a fault that has outlasted its grace period
        // predates the rollout.
        let was_degraded =
            self.board.announced().conditions.iter().any(|known| known.is(Reason::PodNetworkDegraded));
        if rollout.change.sets_any(&["pod-network"]) && !was_degraded {
            conditions.retain(|condition| !condition.is(Reason::PodNetworkDegraded));
        }

        self.clock = None;
        match self.save_trial(rollout, conditions) {
            Ok(()) => TrialState::Trying,
            Err(error) => TrialState::Blocked(error.to_string()),
        }
    }

    /// Records the trial, with the `earlier` conditions that must not fail it.
    fn save_trial(&self, rollout: &Rollout, earlier: Vec<Condition>) -> Result<(), Failure> {
        let binary = match rollout.change {
            Change::Binary { .. } => Some(history::fingerprint(executable::path())),
            Change::Settings(_) => None,
        };
        let id = Some(rollout.id.clone());
        let trial = Trial { id, binary, is_own: false, ..Trial::own(rollout.change.clone()) };

        disk_space::check_room_for_restart(self.dir)?;
        LocalRollout::update(self.dir, |local| {
            let faults = earlier.into_iter().map(|condition| condition.reason).collect();
            local.earlier_faults = with_equivalents(faults);
            local.working_services = self.board.working_services();
            local.trial = Some(trial);
        })?;
        Ok(())
    }

    /// Rejects a change with which this machine cannot run.
    async fn check(&self, change: &Change, node: &NodeFacts) -> Result<(), Failure> {
        match change {
            Change::Settings(values) => {
                let old = &self.spec.cluster;
                let new = old.with_values(values);
                check(old, &new, std::slice::from_ref(node), &node.name, &headroom(&self.spec.node))?;
                virtual_ips::check_unused(old, &new).await?;
            }
            Change::Binary { build, .. } => {
                // The file may have been replaced since the rollout began.
                let installed = self.check_binary().await?;
                if installed.build != *build {
                    return Err(format!("{} is now {}", installed.path, installed.build).into());
                }
            }
        }
        Ok(())
    }

    /// Checks that the machine can switch to its installed binary.
    async fn check_binary(&self) -> Result<InstalledBinary, Failure> {
        let installed = executable::check_installed().await?;
        if installed.is_running {
            return Ok(installed);
        }

        if self.coordinator.is_some() {
            backups::check_room_for_upgrade(self.dir)?;
        }
        if self.spec.node.runtime == RuntimeKind::Embedded {
            // The binary goes into the demo's image, and into that of the static pods.
            let has_static_pods = !generated_roles(&self.spec.node.manifests()).is_empty();
            let images = if has_static_pods { 2 } else { 1 };
            disk_space::check_room_for_images(self.dir, executable::path(), images)?;
        }
        Ok(installed)
    }

    async fn conditions(&self) -> Vec<Condition> {
        checks::machine(&observe::machine(self.health, Some(&self.api.0)).await)
    }

    fn has_turn(&self, rollout: &Rollout) -> bool {
        let name = &self.spec.node.name;
        let has_expired = plan::expiry(rollout, fence::last_recovery(self.dir), Timestamp::now()).is_some();

        // An origin without its trial has withdrawn the settings.
        rollout.current().contains(name) && !rollout.has_settings_of(name) && !has_expired
    }
}

/// Returns the cluster-wide kubelet fields that this machine's `--kubelet-arg` overrides. Invalid arguments override
/// none.
fn overridden_kubelet_fields(options: &ComponentOptions) -> BTreeSet<String> {
    let document = options.kubelet().ok().and_then(|kubelet| kubelet.document().ok()).unwrap_or_default();
    kubelet::FIELDS.into_iter().filter(|field| document.get(field).is_some()).map(str::to_owned).collect()
}
