//! Previews a change of cluster-wide settings, and follows, retries or stops a rollout.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Refusal;

use super::connect::{connect, connect_timeout};
use super::progress;
use crate::components::ha::retry_for;
use crate::components::rollout::api::RolloutApi;
use crate::components::rollout::plan;
use crate::config::MachineConfig;
use crate::procedures::report::Reporter;
use crate::resolve::rollout::preview;
use crate::state::disk_space;
use crate::state::rollout::{Change, LocalRollout, Rollout};

const NOT_BEGUN: &str = "the rollout has not begun: see `cluster status`";

/// Inspects or controls a rollout. One of settings begins when a control plane node starts with changed values.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RolloutProcedure {
    /// The configuration of a control plane node's next start. Only a dry run uses more than its data directory.
    pub config: MachineConfig,
    /// The action to perform.
    pub action: RolloutAction,
}

/// The action of a [`RolloutProcedure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RolloutAction {
    /// Waits for the end of the current rollout.
    Follow,
    /// Checks the configuration against all Nodes, and shows the steps that would follow a start with it.
    DryRun,
    /// Tries this machine's rejected settings again.
    Retry,
    /// Stops the current rollout. Settings are reverted, and binaries stay.
    Abort,
}

impl RolloutProcedure {
    /// Creates the procedure.
    pub fn new(config: MachineConfig, action: RolloutAction) -> Self {
        Self { config, action }
    }

    /// Performs the action.
    ///
    /// # Errors
    /// Fails if the settings are rejected, or if the rollout that it follows stops.
    pub async fn perform(self, reporter: &Reporter) -> Result<(), Failure> {
        let api = connect(&self.config.data_dir).await?;
        match self.action {
            RolloutAction::Follow => self.follow(&api, reporter).await,
            RolloutAction::DryRun => self.dry_run(&api, reporter).await,
            RolloutAction::Retry => self.retry(&api, reporter).await,
            RolloutAction::Abort => abort(&api, &self.config.data_dir, reporter).await,
        }
    }

    async fn follow(&self, api: &RolloutApi, reporter: &Reporter) -> Result<(), Failure> {
        // One change of settings may take several rollouts, so this ends only when the last one comes up again.
        let mut followed = None;
        while let Some(rollout) = self.latest(api).await? {
            if followed.as_ref() == Some(&rollout.id) {
                return Ok(());
            }

            followed = Some(rollout.id.clone());
            progress::follow(api, rollout, reporter).await?;
        }

        reporter.say("no rollout is running");
        Ok(())
    }

    /// Returns the running rollout, or the last one once this machine has no other to begin.
    async fn latest(&self, api: &RolloutApi) -> Result<Option<Rollout>, Failure> {
        let dir = &self.config.data_dir;
        let stored = retry_for(connect_timeout(dir), || async {
            let is_pending = LocalRollout::read(dir).has_pending_change();
            let stored = api.read().await?;
            if is_pending && stored.running().is_none() { Err(NOT_BEGUN.into()) } else { Ok(stored) }
        })
        .await?;

        if stored.running().is_none() {
            refuse_rejected(&LocalRollout::read(dir))?;

            // A full disk has no record of a pending change, so the last rollout would pass for this one.
            disk_space::check_room_for_restart(dir)
                .map_err(|error| format!("this machine cannot apply changed settings: {error}"))?;
        }
        Ok(stored.rollout.filter(|rollout| !rollout.is_withdrawn()))
    }

    async fn dry_run(self, api: &RolloutApi, reporter: &Reporter) -> Result<(), Failure> {
        let config = self.config.normalized()?;
        let nodes = api.nodes().await?;
        let mut local =
            LocalRollout { nodes: nodes.into(), trial: None, ..LocalRollout::read(&config.data_dir) };

        let mut steps = Vec::new();
        if let Some((proposal, headroom)) = preview(&config)? {
            proposal.review(&mut local, &headroom);
            refuse_rejected(&local)?;

            for change in proposal.rollouts(&local).into_iter().map(Change::Settings) {
                let rollout = plan::settings(String::new(), change, &proposal.node, &local.nodes)
                    .map_err(|error| Refusal::Final(error.to_string()))?;
                steps.extend(progress::steps(&rollout));
                steps.push("commit the settings".to_owned());
            }
        }
        reporter.show_dry_run(&steps);
        Ok(())
    }

    async fn retry(&self, api: &RolloutApi, reporter: &Reporter) -> Result<(), Failure> {
        let dir = &self.config.data_dir;
        let before = api.read().await?.rollout;
        let Some(rejection) = LocalRollout::read(dir).rejected.pop() else {
            return Err(Refusal::Final("this machine has no rejected settings".into()).into());
        };
        LocalRollout::update(dir, |local| local.rejected.clear())?;

        // The running machine begins a rollout, rejects the values again, or commits them if it is the only one.
        retry_for(connect_timeout(dir), || async {
            let has_begun = api.read().await?.rollout != before;
            let committed = MachineConfig::stored(dir)?.settings();
            let is_committed = committed.with_values(&rejection.values) == committed;

            let is_decided = has_begun || is_committed || !LocalRollout::read(dir).rejected.is_empty();
            if is_decided { Ok(()) } else { Err(NOT_BEGUN.into()) }
        })
        .await?;

        if api.read().await?.rollout != before {
            return self.follow(api, reporter).await;
        }
        refuse_rejected(&LocalRollout::read(dir))?;
        reporter.say("the settings are committed");
        Ok(())
    }
}

fn refuse_rejected(local: &LocalRollout) -> Result<(), Refusal> {
    match local.rejected.first() {
        Some(rejection) => Err(Refusal::Final(rejection.to_string())),
        None => Ok(()),
    }
}

async fn abort(api: &RolloutApi, dir: &Path, reporter: &Reporter) -> Result<(), Failure> {
    match retry_for(connect_timeout(dir), || try_abort(api)).await? {
        Some(stopped) => reporter.say(&stopped.to_string()),
        None => reporter.say("no rollout is running"),
    }
    Ok(())
}

/// Stops the running rollout and returns it, if there is one. Fails if its record changes at the same time.
async fn try_abort(api: &RolloutApi) -> Result<Option<Rollout>, Failure> {
    let stored = api.read().await?;
    let Some(running) = stored.running() else { return Ok(None) };
    if running.current().is_empty() {
        return Err("the settings are already being committed".into());
    }

    let stopped = running.stopped("it was aborted");
    let is_stored = api.replace(&stored, stopped.clone()).await?;
    if !is_stored {
        return Err("the rollout keeps changing".into());
    }
    Ok(Some(stopped))
}
