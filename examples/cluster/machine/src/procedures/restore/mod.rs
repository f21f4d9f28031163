//! `cluster restore`: replaces a machine's data with a backup.
//!
//! | module | purpose |
//! |---|---|
//! | `facts` | inspects the machine, its peers and the staged backup |
//! | `plan` | computes the steps, or refuses the restore |
//! | `executor` | applies the steps |
//! | `store_import` | copies the objects into a custom store |
//! | `config_file` | adapts a `config.yaml` to the restored machine |
//! | `report` | lists the nodes and volumes that need attention after the restore |

mod config_file;
mod executor;
mod facts;
mod plan;
mod report;
mod store_import;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::IpNet;
use jiff::Timestamp;
use kube_cluster_backup::{Manifest, Restore as Staged, RestoreConfig};
use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDir, DataDirRecord, Removal};
use kube_cluster_programs::failure::{Error, Refusal};
use kube_cluster_programs::state_dir::{StateDir, holder};
use kube_store::{Config, EmbeddedStore, Store, StoreExt};

use crate::components::maintenance::{backups, s3};
use crate::config::store_spec::StoreSpec;
use crate::config::{BackupTarget, ClusterCidrs, CustomBackends, MachineConfig};
use crate::host::neighbors;
use crate::procedures::report::{Report, Reporter};
use crate::resolve::ranges;
use crate::state::history;
use crate::state::store::RESTORE_MARKER_KEY;
use executor::RestoreExecutor;
use plan::{CustomStoreFacts, RestorePlanInput, plan};
use report::NodeAndVolumeInventory;

/// Replaces a machine's data with a backup.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Restore {
    /// A file from `cluster backup` or `etcdctl snapshot save`, or `s3:NAME` as printed by `cluster backup --list`.
    pub file: PathBuf,
    /// The age identity file that decrypts the backup.
    pub identity: Option<PathBuf>,
    /// Validates the file and reports the steps. The cluster may be running.
    pub dry_run: bool,
    /// Restores even if this machine is a worker, other control plane nodes are running or unreachable, a
    /// CIDR overlaps a host network, or a custom store lacks [`kube_store::Maintenance::raise_revision`].
    pub force: bool,
    /// The Service CIDR, for a snapshot that does not record one.
    pub service_cidr: Option<IpNet>,
    /// The pod CIDR, for a snapshot that does not record one.
    pub cluster_cidr: Option<IpNet>,
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// The S3 location from which `s3:NAME` is downloaded.
    pub target: BackupTarget,
    /// The caller's custom backends. If they include a store, the objects are restored into it. It must be empty,
    /// or left by an interrupted restore. A dry run opens it too, unless the machine is running.
    pub backends: CustomBackends,
}

/// An unpacked and verified backup, with the machine state that is needed to plan its restore.
struct PreparedRestore {
    executor: RestoreExecutor,
    facts: RestorePlanInput,
    inventory: NodeAndVolumeInventory,
}

impl Restore {
    /// Runs the restore.
    ///
    /// # Errors
    /// Fails if the file is unusable, the restore is refused, or a step fails. A dry run is refused as well.
    /// A refusal has the kind `NeedsForce` if `force` overrides it.
    pub async fn execute(self) -> Result<Report, Error> {
        let reporter = Reporter::logged();
        if let Some(refusal) = self.perform(&reporter).await? {
            return Err(refusal.into());
        }
        Ok(reporter.finish())
    }

    /// Returns the refusal that a dry run has found, if any.
    pub(crate) async fn perform(self, reporter: &Reporter) -> Result<Option<Refusal>, Failure> {
        let dir = &self.data_dir;
        let is_new = !dir.exists();
        let inspected = DataDir::inspect(dir)?;
        inspected.make_private()?;

        let outcome = if self.dry_run {
            self.run_dry(reporter).await
        } else {
            self.restore(&inspected, reporter).await.map(|()| None)
        };

        // A dry run or a refused restore leaves no directory behind that was created only to stage the backup.
        if is_new && !dir.join(history::FILE).exists() {
            Removal::all(dir).run()?;
            // Opening a custom store may have created its files here.
            if dir.read_dir()?.next().is_none() {
                std::fs::remove_dir(dir)?;
            }
        }
        outcome
    }

    async fn restore(&self, dir: &DataDir, reporter: &Reporter) -> Result<(), Failure> {
        neighbors::refuse_copy_of_running(&self.data_dir)?;
        let staged = self.stage(&self.data_dir, reporter).await?;
        let description = describe_backup(&staged);
        let _lock = StateDir::lock(&self.data_dir)?;
        let PreparedRestore { mut executor, facts, inventory } = self.prepare(staged, reporter).await?;
        let steps = plan(&facts)?;

        dir.claim()?;
        DataDirRecord::update(&self.data_dir, |record| record.history.mark_relocated())?;
        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            executor.apply(step, reporter).await?;
        }
        dir.record_created();

        for note in report::notes(&facts, &inventory) {
            reporter.say(&note);
        }
        reporter.say(&format!("{description} is restored: {}", report::how_to_start(&facts)));
        Ok(())
    }

    async fn run_dry(&self, reporter: &Reporter) -> Result<Option<Refusal>, Failure> {
        let staged = self.stage(&self.data_dir, reporter).await?;
        let description = describe_backup(&staged);
        let PreparedRestore { facts, inventory, .. } = self.prepare(staged, reporter).await?;
        reporter.say(&format!("{description} can be restored"));

        let planned = plan(&facts);
        match &planned {
            Ok(steps) => reporter.show_dry_run(steps),
            Err(refusal) => reporter.say(&format!("dry run: a restore here would be refused now: {refusal}")),
        }

        for note in report::volumes(&facts, &inventory) {
            reporter.say(&note);
        }
        if holder(&self.data_dir).is_some() {
            reporter.say("`cluster` is running: stop it before a restore");
        }
        Ok(planned.err())
    }

    /// Unpacks and verifies the backup in a staging directory below `dir`, after downloading it if it is in S3.
    async fn stage(&self, dir: &Path, reporter: &Reporter) -> Result<Staged, Failure> {
        let _activity = reporter.activity("reading and verifying the backup");
        let mut config = RestoreConfig::new(Timestamp::now());
        config.identity.clone_from(&self.identity);
        let Some(name) = self.file.to_str().and_then(|file| file.strip_prefix("s3:")) else {
            return Ok(Staged::stage(&self.file, dir, &config).await?);
        };

        let copy = backups::create_temp_file(dir)?;
        s3::download(&self.target.clone().or_stored(dir)?, &name.parse()?, copy.path()).await?;
        Ok(Staged::stage(copy.path(), dir, &config).await?)
    }

    async fn prepare(&self, staged: Staged, reporter: &Reporter) -> Result<PreparedRestore, Failure> {
        let _activity = reporter.activity("checking the restored objects against this machine");
        let machine = MachineConfig {
            backends: self.backends.clone(),
            ..facts::read_config_best_effort(&self.data_dir)
        };

        let store = EmbeddedStore::open(staged.dir().join("store"), Config::default()).await?;
        if store.get(RESTORE_MARKER_KEY).await?.is_some() {
            return Err("the file was saved during an unfinished restore; nothing was changed".into());
        }

        let restored = self.resolve_ranges(&machine, &staged, &store, reporter).await?;
        let mut facts = facts::gather_from_files(&machine, &staged, self.force);
        if !self.force {
            facts.preflight = facts::preflight(&machine, &restored, &store).await;
        }
        let inventory = NodeAndVolumeInventory::read(&machine.data_dir, &store).await?;

        let custom_store = if self.dry_run { None } else { open_custom_store(&machine).await? };
        if let Some(custom) = &custom_store {
            facts.custom_store = Some(facts::inspect_custom_store(&**custom).await?);
        } else if self.dry_run {
            facts.custom_store = inspect_stopped_store(&machine).await?.or(facts.custom_store);
        }

        Ok(PreparedRestore {
            executor: RestoreExecutor::new(machine, staged, custom_store),
            facts,
            inventory,
        })
    }

    /// Validates the CIDRs, writes `ranges.json` into the staging directory, and returns the configuration of the restored cluster.
    async fn resolve_ranges(
        &self,
        machine: &MachineConfig,
        staged: &Staged,
        store: &EmbeddedStore,
        reporter: &Reporter,
    ) -> Result<MachineConfig, Failure> {
        let ranges = ClusterCidrs {
            services: self.service_cidr.into_iter().collect(),
            pods: self.cluster_cidr.into_iter().collect(),
            load_balancers: None,
        };
        let restored = MachineConfig { data_dir: staged.dir().to_owned(), ranges, ..machine.clone() };
        match ranges::resolve_and_save(&restored, Some(store), &reporter.progress).await {
            Ok(resolution) => Ok(resolution.config),
            Err(error) => Err(format!("{error}; nothing was changed").into()),
        }
    }
}

/// Inspects the custom store for a dry run, under the data directory's lock. Returns `None` if the machine is running.
async fn inspect_stopped_store(machine: &MachineConfig) -> Result<Option<CustomStoreFacts>, Failure> {
    if !machine.backends.has_store() || holder(&machine.data_dir).is_some() {
        return Ok(None);
    }

    let _lock = StateDir::lock(&machine.data_dir)?;
    let Some(store) = open_custom_store(machine).await? else { return Ok(None) };
    facts::inspect_custom_store(&*store).await.map(Some)
}

async fn open_custom_store(machine: &MachineConfig) -> Result<Option<Arc<dyn Store>>, Failure> {
    let Some(opening) = StoreSpec::new(machine).open_custom() else { return Ok(None) };
    opening.await.map(Some)
}

fn describe_backup(staged: &Staged) -> String {
    match staged.manifest() {
        Some(Manifest { node, created, .. }) => {
            format!("the backup of {node} from {}", created.strftime("%F %T UTC"))
        }
        None => "the etcd snapshot".to_owned(),
    }
}
