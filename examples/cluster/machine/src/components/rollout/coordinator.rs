//! A control plane node's part: it stores its own changes as rollouts, advances any rollout, and commits its own.

use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use kube_cluster_compose::Failure;
use tokio::time::Instant;

use super::api::{RolloutApi, StoredRollout, bounded};
use super::{plan, verdict};
use crate::components::{settings, virtual_ips};
use crate::config::StoreChoice;
use crate::resolve::rollout::{Proposal, headroom};
use crate::resolve::settings::SettingsSpec;
use crate::state::fence;
use crate::state::rollout::{LocalRollout, Phase, Rollout, Trial, TrialState, new_id};
use crate::state::settings::PublishedSettings;

/// How often the Nodes are saved to the data directory, for the checks of a start that has no API server yet.
const NODE_CACHE_PERIOD: Duration = Duration::from_secs(60);

/// Proposes this machine's changed settings, and moves the running rollout from one step to the next.
pub(super) struct RolloutCoordinator<'s> {
    spec: &'s SettingsSpec,
    api: RolloutApi,
    seen: Option<SeenRollout>,
    nodes_cached_at: Option<Instant>,
}

/// The running rollout, as this machine last saw it.
struct SeenRollout {
    rollout: Rollout,
    /// Since when it is unchanged. The rollout's own timestamp will not do, because the clocks of machines may differ.
    since: Instant,
}

/// Checks a starting machine's change against the current Nodes, before it announces addresses or deletes objects.
pub(crate) async fn propose_at_start(spec: &SettingsSpec, admin: Client) {
    if spec.store.kind == StoreChoice::Memory {
        return;
    }

    if let Err(error) = RolloutCoordinator::new(spec, RolloutApi(admin)).start().await {
        tracing::warn!(%error, "failed to update the rollout, retrying");
    }
}

impl<'s> RolloutCoordinator<'s> {
    pub(super) fn new(spec: &'s SettingsSpec, api: RolloutApi) -> Self {
        Self { spec, api, seen: None, nodes_cached_at: None }
    }

    async fn start(&mut self) -> Result<(), Failure> {
        let dir = &self.spec.node.data_dir;
        let stored = bounded(self.stop_obsolete()).await?;
        if LocalRollout::read(dir).trial.is_none() {
            return Ok(());
        }

        let settings = self.api.settings().await?;
        LocalRollout::update(dir, |local| verdict::follow_end(local, stored.rollout.as_ref()))?;
        self.propose(&stored, &settings).await
    }

    /// Stops an obsolete rollout, so that a corrected value does not wait for it. Returns the resulting record.
    async fn stop_obsolete(&self) -> Result<StoredRollout, Failure> {
        loop {
            let stored = self.api.read().await?;
            let Some(stopped) = stored.running().and_then(|rollout| self.stopped_if_obsolete(rollout)) else {
                return Ok(stored);
            };
            self.store(&stored, stopped).await?;
        }
    }

    /// Returns the stopped form of a rollout that has expired, or whose settings this machine has withdrawn.
    fn stopped_if_obsolete(&self, rollout: &Rollout) -> Option<Rollout> {
        let node = &self.spec.node;
        if let Some(cause) = plan::expiry(rollout, fence::last_recovery(&node.data_dir), Timestamp::now()) {
            return Some(rollout.stopped(cause));
        }

        let trial = LocalRollout::read(&node.data_dir).trial;
        let is_requested = trial.is_some_and(|trial| trial.change == rollout.change);
        if rollout.has_settings_of(&node.name) && !is_requested {
            return Some(rollout.withdrawn());
        }
        None
    }

    /// Begins a rollout of the settings that this machine requests, unless they are rejected or another one runs.
    pub(super) async fn propose(
        &mut self,
        stored: &StoredRollout,
        settings: &PublishedSettings,
    ) -> Result<(), Failure> {
        let dir = &self.spec.node.data_dir;
        let proposal = Proposal::new(self.spec, settings);
        let is_cache_stale = self.is_node_cache_stale();
        let may_begin = stored.running().is_none() && !proposal.rollouts(&LocalRollout::read(dir)).is_empty();

        // A new rollout is checked against the current Nodes, however recent the cache is.
        let nodes = if is_cache_stale || may_begin { Some(self.api.nodes().await?) } else { None };
        if is_cache_stale {
            self.nodes_cached_at = Some(Instant::now());
        }

        let local = LocalRollout::update(dir, |local| {
            if let Some(nodes) = nodes {
                local.nodes = nodes.into();
            }

            // After a crash or a lost response, the trial lacks the ID of its stored rollout.
            if let Some(running) = stored.running()
                && running.origin == proposal.node
                && let Some(trial) = &mut local.trial
                && trial.change == running.change
                && trial.id.is_none()
            {
                trial.id = Some(running.id.clone());
            }

            if let Some(rollout) = &stored.rollout {
                proposal.adopt_rejection(local, rollout);
            }
            proposal.review(local, &headroom(&self.spec.node));

            if stored.running().is_some() {
                local.postponed = proposal.changes();
            } else {
                local.postponed.clear();
            }
            if may_begin {
                proposal.stage(local);
            }
        })?;

        if let Some(trial) = local.active_trial()
            && trial.id.is_none()
        {
            self.begin(stored, trial, &local, &proposal).await?;
        }
        Ok(())
    }

    pub(super) fn is_node_cache_stale(&self) -> bool {
        self.nodes_cached_at.is_none_or(|time| time.elapsed() > NODE_CACHE_PERIOD)
    }

    /// Stores a rollout for this machine's own trial, or fails the trial if the cluster cannot take its change.
    async fn begin(
        &self,
        stored: &StoredRollout,
        trial: &Trial,
        local: &LocalRollout,
        proposal: &Proposal,
    ) -> Result<(), Failure> {
        let dir = &self.spec.node.data_dir;
        let name = &self.spec.node.name;

        let values = trial.change.settings().cloned().unwrap_or_default();
        let requested = proposal.committed.with_values(&values);
        if let Err(error) = virtual_ips::check_unused(&proposal.committed, &requested).await {
            return self.fail_trial(&error.to_string());
        }

        // The only machine of a cluster has no others to roll the change out to.
        if local.is_only_machine(name) {
            self.commit(trial).await?;
            LocalRollout::update(dir, |local| local.trial = None)?;
            return Ok(());
        }

        let id = new_id();
        let rollout = match plan::settings(id.clone(), trial.change.clone(), name, &local.nodes) {
            Ok(rollout) => rollout,
            Err(error) => return self.fail_trial(&error.to_string()),
        };

        // After a conflict the trial stays without an ID, and the next poll proposes it again.
        let is_stored = self.store(stored, rollout).await?;
        if is_stored {
            LocalRollout::update(dir, |local| local.trial = Some(Trial { id: Some(id), ..trial.clone() }))?;
        }
        Ok(())
    }

    fn fail_trial(&self, cause: &str) -> Result<(), Failure> {
        LocalRollout::update(&self.spec.node.data_dir, |local| local.fail(cause))?;
        Ok(())
    }

    /// Stores the next state of the running rollout, if it has one.
    pub(super) async fn advance(&mut self, stored: &StoredRollout) -> Result<(), Failure> {
        let Some(rollout) = stored.running() else { return Ok(()) };
        if let Some(next) = self.next_state(rollout).await? {
            self.store(stored, next).await?;
        }
        Ok(())
    }

    async fn next_state(&mut self, rollout: &Rollout) -> Result<Option<Rollout>, Failure> {
        if let Some(stopped) = self.stopped_if_obsolete(rollout) {
            return Ok(Some(stopped));
        }

        let waited = self.time_unchanged(rollout);
        let nodes = self.api.nodes().await?;
        if let Some(next) = plan::advance(rollout, &nodes, waited) {
            return Ok(Some(next));
        }

        // After the last machine, the origin commits the settings, provided that it is still healthy itself.
        if rollout.has_settings_of(&self.spec.node.name)
            && rollout.current().is_empty()
            && let Some(trial) = LocalRollout::read(&self.spec.node.data_dir).trial
            && trial.state == TrialState::Healthy
        {
            self.commit(&trial).await?;
            return Ok(Some(Rollout { phase: Phase::Complete, ..rollout.clone() }));
        }
        Ok(None)
    }

    /// Records that `rollout` was seen, and returns for how long it has not changed.
    fn time_unchanged(&mut self, rollout: &Rollout) -> Duration {
        self.seen.take_if(|seen| seen.rollout != *rollout);
        let seen =
            self.seen.get_or_insert_with(|| SeenRollout { rollout: rollout.clone(), since: Instant::now() });
        seen.since.elapsed()
    }

    /// Writes the trial's settings to the cluster's ConfigMaps.
    async fn commit(&self, trial: &Trial) -> Result<(), Failure> {
        let accepted = trial.change.settings().cloned().unwrap_or_default();
        bounded(settings::write(self.spec.clone(), self.api.0.clone(), accepted)).await
    }

    /// Stores `rollout`. Returns `false` if the record has changed since it was read as `stored`.
    async fn store(&self, stored: &StoredRollout, rollout: Rollout) -> Result<bool, Failure> {
        let is_stored = self.api.replace(stored, rollout.clone()).await?;
        if is_stored {
            tracing::info!("rollout of {rollout}");
        }
        Ok(is_stored)
    }
}

#[cfg(test)]
mod tests;
