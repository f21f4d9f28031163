//! Moves each machine to the binary that is installed on it.

use std::path::PathBuf;
use std::time::Duration;

use kube_cluster_backup::BackupReason;
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{Error, Refusal};
use tokio::time::{Instant, sleep};

use super::connect::{connect, connect_timeout};
use super::progress::{self, POLL_INTERVAL};
use super::upgrade_plan::{UpgradeFacts, plan, target_binary};
use crate::components::ha::retry_for;
use crate::components::maintenance::backups::{self, SnapshotSource};
use crate::components::rollout::api::RolloutApi;
use crate::config::{CustomBackends, MachineConfig, MaintenanceConfig};
use crate::procedures::report::{Report, Reporter};
use crate::state::history::DataDirState;
use crate::state::rollout::{Change, NodeFacts, Rollout, new_id};

const CHECK_TIMEOUT: Duration = Duration::from_secs(90);

/// Restarts each machine into the binary that its operator has installed at its path: control plane nodes one at a
/// time, and then workers. It distributes no code, and rolls back no data.
///
/// The machines continue if the caller goes away, and another call follows the upgrade that is running.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UpgradeProcedure {
    /// The data directory of a running control plane node.
    pub data_dir: PathBuf,
    /// The time that each machine has to return in good health. Default: 5 minutes.
    pub timeout: Duration,
    /// Skips machines that do not respond, or that run a release without rollouts.
    pub force: bool,
    /// Checks the binaries, and reports the steps without applying them.
    pub dry_run: bool,
}

impl UpgradeProcedure {
    /// Creates the procedure with `force` and `dry_run` off.
    pub fn new(data_dir: PathBuf) -> Self {
        Self { data_dir, timeout: Duration::from_secs(300), force: false, dry_run: false }
    }

    /// Upgrades the cluster.
    ///
    /// # Errors
    /// Fails without changing anything unless all machines have the same working binary. Also fails at the first
    /// machine that does not return, and describes the way back.
    /// A refusal has the kind `NeedsForce` if `force` overrides it.
    pub async fn execute(self) -> Result<Report, Error> {
        let reporter = Reporter::logged();
        Box::pin(self.perform(&reporter)).await?;
        Ok(reporter.finish())
    }

    pub(crate) async fn perform(self, reporter: &Reporter) -> Result<(), Failure> {
        let api = connect(&self.data_dir).await?;
        let stored = retry_for(connect_timeout(&self.data_dir), || api.read()).await?;
        if let Some(running) = stored.running() {
            if self.dry_run || running.change.settings().is_some() {
                return Err(Refusal::Final(format!("a rollout is running: {running}")).into());
            }
            return Ok(progress::follow(&api, running.clone(), reporter).await?);
        }

        let facts = self.observe(&api, reporter).await?;
        let rollout = plan(&facts).map_err(|refusal| refusal.with_suffix("; nothing was changed"))?;
        if rollout.batches.is_empty() {
            let path = &target_binary(&facts)?.path;
            reporter
                .say(&format!("nothing to upgrade: the machines run their installed binaries, here {path}"));
            return Ok(());
        }

        let mut steps = vec!["take a backup".to_owned()];
        steps.extend(progress::steps(&rollout));
        if self.dry_run {
            reporter.show_dry_run(&steps);
            return Ok(());
        }

        reporter.record(&steps);
        let rollout = self.begin(&api, rollout, reporter).await?;
        Ok(progress::follow(&api, rollout, reporter).await?)
    }

    async fn observe(&self, api: &RolloutApi, reporter: &Reporter) -> Result<UpgradeFacts, Failure> {
        let state = DataDirState::read(&self.data_dir)?;
        if state.is_ready && !state.has_store && !state.external_store {
            return Err(Refusal::Final(
                "this cluster's store is in memory, and a restart would empty it".into(),
            )
            .into());
        }

        reporter.say("checking the installed binary on each machine");
        let id = new_id();
        api.set_binary_check(Some(&id)).await?;
        // The request is withdrawn even if the wait fails.
        let nodes = await_checks(api, &id).await;
        api.set_binary_check(None).await?;

        Ok(UpgradeFacts {
            id,
            origin: MachineConfig::stored(&self.data_dir)?.node_name(),
            nodes: nodes?,
            timeout_seconds: self.timeout.as_secs().try_into().unwrap_or(u32::MAX),
            force: self.force,
        })
    }

    /// Takes the backup before it stores the rollout, so that a restore does not resume the upgrade.
    async fn begin(
        &self,
        api: &RolloutApi,
        mut rollout: Rollout,
        reporter: &Reporter,
    ) -> Result<Rollout, Failure> {
        reporter.say("taking a backup");
        let dir = &self.data_dir;
        let source = SnapshotSource::of(dir, CustomBackends::default())?;
        let config = MaintenanceConfig::stored(dir)?;
        let file = backups::take_from(source, dir, &config, BackupReason::Manual, None, &reporter.progress)
            .await?
            .file;

        reporter.say(&format!("{} is written and verified", file.display()));
        if let Change::Binary { backup, .. } = &mut rollout.change {
            *backup = file.display().to_string();
        }

        let stored = api.read().await?;
        if stored.running().is_some() || !api.replace(&stored, rollout.clone()).await? {
            return Err(Refusal::Final("another rollout has begun: see `cluster rollout`".into()).into());
        }
        Ok(rollout)
    }
}

/// Returns the Nodes once all that can respond have done so.
async fn await_checks(api: &RolloutApi, id: &str) -> Result<Vec<NodeFacts>, Failure> {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    loop {
        sleep(POLL_INTERVAL).await;
        let nodes = api.nodes().await?;
        if !nodes.iter().any(|node| is_check_pending(node, id)) || Instant::now() > deadline {
            return Ok(nodes);
        }
    }
}

fn is_check_pending(node: &NodeFacts, id: &str) -> bool {
    // A node without a report runs a release without rollouts, and never answers.
    node.report.is_some() && !node.is_silent && node.binary(id).is_none()
}
