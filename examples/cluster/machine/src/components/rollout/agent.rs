//! The loop in which a machine follows the cluster's settings and takes its turn in a rollout.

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

const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const ACTIVE_INTERVAL: Duration = Duration::from_secs(2);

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
    clock: Option<TrialClock>,
    logged_fault: Option<String>,
    interval: Duration,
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
        let document = options.kubelet().ok().and_then(|kubelet| kubelet.document().ok()).unwrap_or_default();
        let overrides = kubelet::FIELDS.into_iter().filter(|field| document.get(field).is_some());
        let overrides = overrides.map(str::to_owned).collect();

        Self {
            spec,
            health,
            board,
            dir: &spec.node.data_dir,
            coordinator: assembly.is_control_plane().then(|| RolloutCoordinator::new(spec, api.clone())),
            follower: SettingsFollower::new(spec, assembly),
            watch: RolloutWatch::new(api.0.clone(), &spec.node.name),
            api,
            report: NodeReport { build: health::build().to_owned(), overrides, ..NodeReport::default() },
            clock: None,
            logged_fault: None,
            interval: IDLE_INTERVAL,
        }
    }

    /// Runs until the machine must restart, and returns the [`RestartRequest`].
    pub(crate) async fn run(mut self) -> Failure {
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
                sleep_until(next_poll(self.interval)).await;
            }
        }
    }

    /// Whether only a change can give this control plane node work. A worker may not watch, so it keeps polling.
    fn is_settled(&self, local: &LocalRollout) -> bool {
        let has_work = self.interval != IDLE_INTERVAL || local.trial.is_some() || !local.rejected.is_empty();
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
        self.interval = if stored.running().is_some() { ACTIVE_INTERVAL } else { IDLE_INTERVAL };
        LocalRollout::update(self.dir, |local| verdict::follow_end(local, stored.rollout.as_ref()))?;

        let mut coordinated = Ok(());
        if let Some(coordinator) = &mut self.coordinator {
            let settings = self.api.settings().await?;
            let proposed = coordinator.propose(&stored, &settings).await;
            coordinated = coordinator.advance(&stored).await.and(proposed);
        }
        self.take_part(&stored).await.and(coordinated)
    }

    /// Updates the state of the trial. The error may be the [`RestartRequest`] that reverts it.
    async fn judge(&mut self, local: &LocalRollout) -> Result<(), Failure> {
        let running = &self.spec.cluster;
        let is_applied = local.trial_values().is_none_or(|values| running.with_values(values) == *running);
        let Some(trial) = local.active_trial().filter(|_| is_applied) else {
            self.clock = None;
            return Ok(());
        };

        if self.clock.as_ref().is_some_and(|clock| clock.is_fresh(Instant::now())) {
            return Ok(());
        }

        let mut unproven = self.board.unproven_services();
        unproven.retain(|service| local.working_services.contains(&service.reason));

        let conditions = [self.conditions().await, unproven].concat();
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
        LocalRollout::update(self.dir, |local| local.trial = Some(Trial { state, starts, ..trial.clone() }))
            .map(drop)
    }

    fn log_fault(&mut self, fault: Option<&Condition>) {
        let logged = std::mem::replace(&mut self.logged_fault, fault.map(|fault| fault.reason.clone()));
        if let Some(fault) = fault.filter(|_| logged != self.logged_fault) {
            tracing::info!("the rollout waits for this machine: {}", fault.cause);
        }
    }

    async fn take_part(&mut self, stored: &StoredRollout) -> Result<(), Failure> {
        let node = self.api.node(&self.spec.node.name).await?;
        self.answer_binary_check(stored, &node).await;

        let trial = LocalRollout::read(self.dir).trial;
        let turn = stored.running().filter(|rollout| trial.is_none() && self.has_turn(rollout));
        self.report.trial = match turn {
            Some(rollout) => Some((rollout.id.clone(), self.begin(rollout, &node).await)),
            None => trial.clone().and_then(|trial| Some((trial.id?, trial.state))),
        };

        let is_reported = node.report.as_ref() == Some(&self.report);
        let reported = if is_reported { Ok(()) } else { self.api.report(&node.name, &self.report).await };

        match (turn.map(|rollout| &rollout.change), &self.report.trial) {
            (Some(Change::Binary { build, .. }), Some((_, TrialState::Trying))) => {
                Err(RestartRequest::upgrade(build))
            }
            // A control plane node begins its own trial at a start, when it can no longer observe these.
            (None, _) if trial.is_none() && self.coordinator.is_some() => {
                let remember = |local: &mut LocalRollout| {
                    local.earlier_faults = with_equivalents(node.faults);
                    local.working_services = self.board.working_services();
                };
                LocalRollout::update(self.dir, remember).and(reported)
            }
            _ => reported,
        }
    }

    async fn answer_binary_check(&mut self, stored: &StoredRollout, node: &NodeFacts) {
        self.report.binary = match &stored.binary_check {
            Some(id) => {
                let result = match node.binary(id) {
                    Some(result) => result.clone(),
                    None => self.check_binary().await,
                };
                Some(BinaryCheck { id: id.clone(), result })
            }
            None => None,
        };
    }

    /// Saves the trial, unless the machine cannot or must not try the change.
    async fn begin(&mut self, rollout: &Rollout, node: &NodeFacts) -> TrialState {
        if let Err(cause) = self.check(&rollout.change, node).await {
            return TrialState::Failed(cause);
        }

        let mut conditions = self.conditions().await;
        let is_upgrade = rollout.change.settings().is_none();
        if let Some(fault) =
            conditions.iter().find(|it| rollout.guards_quorum && it.is(Reason::MemberUnreachable))
        {
            return TrialState::Blocked(fault.cause.clone());
        }

        // The origin has already switched its pod network, so only a fault that has outlasted its grace period is earlier.
        let was_degraded =
            self.board.announced().conditions.iter().any(|it| it.is(Reason::PodNetworkDegraded));
        if rollout.change.sets_any(&["pod-network"]) && !was_degraded {
            conditions.retain(|it| !it.is(Reason::PodNetworkDegraded));
        }

        let id = Some(rollout.id.clone());
        let binary = is_upgrade.then(|| history::fingerprint(executable::path()));
        let trial = Trial { id, binary, is_own: false, ..Trial::own(rollout.change.clone()) };
        self.clock = None;

        let saved = disk_space::check_room_for_restart(self.dir).and_then(|()| {
            LocalRollout::update(self.dir, |local| {
                let faults = conditions.into_iter().map(|condition| condition.reason).collect();
                local.earlier_faults = with_equivalents(faults);
                local.working_services = self.board.working_services();
                local.trial = Some(trial);
            })
        });
        saved.map_or_else(|error| TrialState::Blocked(error.to_string()), |_| TrialState::Trying)
    }

    async fn check(&self, change: &Change, node: &NodeFacts) -> Result<(), String> {
        match change {
            Change::Settings(values) => {
                let old = &self.spec.cluster;
                let new = old.with_values(values);
                check(old, &new, std::slice::from_ref(node), (&node.name, &headroom(&self.spec.node)))?;
                virtual_ips::check_unused(old, &new).await
            }
            Change::Binary { build, .. } => match self.check_binary().await? {
                installed if installed.build == *build => Ok(()),
                installed => Err(format!("{} is now {}", installed.path, installed.build)),
            },
        }
    }

    async fn check_binary(&self) -> Result<InstalledBinary, String> {
        let installed = executable::check_installed().await?;
        if !installed.is_running && self.coordinator.is_some() {
            backups::check_room_for_upgrade(self.dir).map_err(|error| error.to_string())?;
        }
        if !installed.is_running && self.spec.node.runtime == RuntimeKind::Embedded {
            // The demo's image, and that of the static pods.
            let images = 1 + u64::from(!generated_roles(&self.spec.node.manifests()).is_empty());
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
