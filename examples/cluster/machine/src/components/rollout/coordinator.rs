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

const NODE_CACHE_PERIOD: Duration = Duration::from_secs(60);

pub(super) struct RolloutCoordinator<'s> {
    spec: &'s SettingsSpec,
    api: RolloutApi,
    /// The running rollout, and since when this machine has seen it unchanged. The clocks of machines may differ.
    seen: Option<(Rollout, Instant)>,
    nodes_cached_at: Option<Instant>,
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

    fn stopped_if_obsolete(&self, rollout: &Rollout) -> Option<Rollout> {
        let node = &self.spec.node;
        if let Some(cause) = plan::expiry(rollout, fence::last_recovery(&node.data_dir), Timestamp::now()) {
            return Some(rollout.stopped(cause));
        }

        let trial = LocalRollout::read(&node.data_dir).trial;
        let is_requested = trial.is_some_and(|trial| trial.change == rollout.change);
        (rollout.has_settings_of(&node.name) && !is_requested).then(|| rollout.withdrawn())
    }

    /// Begins a rollout of the settings that this machine requests, unless they are rejected or another one runs.
    pub(super) async fn propose(
        &mut self,
        stored: &StoredRollout,
        settings: &PublishedSettings,
    ) -> Result<(), Failure> {
        let dir = &self.spec.node.data_dir;
        let proposal = Proposal::new(self.spec, settings);
        let is_due = self.is_node_cache_stale();
        let may_begin = stored.running().is_none() && !proposal.rollouts(&LocalRollout::read(dir)).is_empty();

        let nodes = if is_due || may_begin { Some(self.api.nodes().await?) } else { None };
        self.nodes_cached_at = if is_due { Some(Instant::now()) } else { self.nodes_cached_at };

        let local = LocalRollout::update(dir, |local| {
            if let Some(nodes) = nodes {
                local.nodes = nodes.into();
            }
            // After a crash or a lost response, the trial lacks the ID of its stored rollout.
            let own = stored.running().filter(|rollout| rollout.origin == proposal.node);
            if let Some((trial, own)) =
                local.trial.as_mut().zip(own).filter(|(it, own)| it.change == own.change)
            {
                trial.id.get_or_insert(own.id.clone());
            }

            if let Some(rollout) = &stored.rollout {
                proposal.adopt_rejection(local, rollout);
            }
            proposal.review(local, &headroom(&self.spec.node));
            local.postponed = stored.running().map(|_| proposal.changes()).unwrap_or_default();
            if may_begin {
                proposal.stage(local);
            }
        })?;

        match local.active_trial().filter(|trial| trial.id.is_none()) {
            Some(trial) => self.begin(stored, trial, &local, &proposal).await,
            None => Ok(()),
        }
    }

    pub(super) fn is_node_cache_stale(&self) -> bool {
        self.nodes_cached_at.is_none_or(|time| time.elapsed() > NODE_CACHE_PERIOD)
    }

    async fn begin(
        &self,
        stored: &StoredRollout,
        trial: &Trial,
        local: &LocalRollout,
        Proposal { committed, .. }: &Proposal,
    ) -> Result<(), Failure> {
        let dir = &self.spec.node.data_dir;
        let name = &self.spec.node.name;
        let requested = committed.with_values(&trial.change.settings().cloned().unwrap_or_default());
        if let Err(cause) = virtual_ips::check_unused(committed, &requested).await {
            return LocalRollout::update(dir, |local| local.fail(&cause)).map(drop);
        }

        if local.is_only_machine(name) {
            self.commit(trial).await?;
            return LocalRollout::update(dir, |local| local.trial = None).map(drop);
        }

        let id = new_id();
        let rollout = match plan::settings(id.clone(), trial.change.clone(), name, &local.nodes) {
            Ok(rollout) => rollout,
            Err(cause) => return LocalRollout::update(dir, |local| local.fail(&cause)).map(drop),
        };

        if self.store(stored, rollout).await? {
            LocalRollout::update(dir, |local| local.trial = Some(Trial { id: Some(id), ..trial.clone() }))?;
        }
        Ok(())
    }

    pub(super) async fn advance(&mut self, stored: &StoredRollout) -> Result<(), Failure> {
        let Some(rollout) = stored.running() else { return Ok(()) };
        let Some(next) = self.next_state(rollout).await? else { return Ok(()) };
        self.store(stored, next).await.map(drop)
    }

    async fn next_state(&mut self, rollout: &Rollout) -> Result<Option<Rollout>, Failure> {
        if let Some(stopped) = self.stopped_if_obsolete(rollout) {
            return Ok(Some(stopped));
        }

        self.seen.take_if(|(seen, _)| seen != rollout);
        let waited = self.seen.get_or_insert_with(|| (rollout.clone(), Instant::now())).1.elapsed();
        let next = plan::advance(rollout, &self.api.nodes().await?, waited);

        let trial = LocalRollout::read(&self.spec.node.data_dir).trial;
        let is_own = rollout.has_settings_of(&self.spec.node.name);
        let awaits_commit = is_own && next.is_none() && rollout.current().is_empty();
        let Some(trial) = trial.filter(|it| awaits_commit && it.state == TrialState::Healthy) else {
            return Ok(next);
        };
        self.commit(&trial).await?;
        Ok(Some(Rollout { phase: Phase::Complete, ..rollout.clone() }))
    }

    async fn commit(&self, trial: &Trial) -> Result<(), Failure> {
        let accepted = trial.change.settings().cloned().unwrap_or_default();
        bounded(settings::write(self.spec.clone(), self.api.0.clone(), accepted)).await
    }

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
