//! `cluster restore`.
//!
//! | module | job |
//! |---|---|
//! | `facts` | observes the machine, its peers and the staged backup |
//! | `plan` | the steps, or a refusal |
//! | `executor` | applies them |
//! | `config_file` | adapts a `config.yaml` to the restored machine |
//! | `report` | the nodes and volumes that need attention afterwards |

mod config_file;
mod executor;
mod facts;
mod plan;
mod report;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use ipnet::IpNet;
use jiff::Timestamp;
use kube_cluster_backup::{Manifest, Restore as Staged, RestoreConfig};
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::{StateDir, holder, make_private};
use kube_store::{Config, EmbeddedStore};

use super::plan::execute;
use crate::maintenance::{backups, state};
use crate::{AddressRanges, Backends, BackupTarget, MachineConfig, ranges};
use executor::Executor;
use plan::{Facts, plan};
use report::Inventory;

/// Replaces a machine's data with a backup.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Restore {
    /// A file of `cluster backup` or of `etcdctl snapshot save`, or s3:NAME as `cluster backup --list` prints it.
    pub file: PathBuf,
    /// The age identity file that decrypts it.
    pub identity: Option<PathBuf>,
    /// Only check the file, and print the steps or what would refuse them. The cluster may be running.
    pub dry_run: bool,
    /// Restore although this is a worker, other control plane nodes run or cannot be asked, or a range overlaps a host network.
    pub force: bool,
    /// The Service CIDR of a snapshot that does not record it.
    pub service_cidr: Option<IpNet>,
    /// The pod CIDR of a snapshot that does not record it.
    pub cluster_cidr: Option<IpNet>,
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// Where `s3:NAME` is.
    pub target: BackupTarget,
    /// The caller's own parts. A program with its own store is refused.
    pub backends: Backends,
}

/// A backup that is unpacked and checked, and what a restore of it would find.
struct Prepared {
    executor: Executor,
    facts: Facts,
    inventory: Inventory,
}

impl Restore {
    /// Runs the procedure.
    ///
    /// # Errors
    /// If the file is unusable. Unless it is a dry run, also if the restore is refused or a step fails.
    pub async fn run(self) -> Result<(), Failure> {
        let dir = &self.data_dir;
        let is_new = !dir.exists();
        make_private(dir)?;
        let outcome = if self.dry_run { self.describe().await } else { self.restore().await };
        if is_new && !dir.join(state::FILE).exists() {
            json_file::remove(&dir.join("lock"))?;
            std::fs::remove_dir(dir)?;
        }
        outcome
    }

    async fn restore(&self) -> Result<(), Failure> {
        let staged = self.stage(&self.data_dir).await?;
        let (what, _lock) = (described(&staged), StateDir::open(&self.data_dir)?);
        let Prepared { mut executor, facts, inventory } = self.prepare(staged).await?;
        execute(plan(&facts)?, false, async |step| executor.apply(step).await).await?;
        let closing = format!("{what} is restored: {}", report::how_to_start(&facts));
        for line in report::notes(&facts, &inventory).iter().chain([&closing]) {
            Progress::new().say(line);
        }
        Ok(())
    }

    async fn describe(&self) -> Result<(), Failure> {
        let (staged, terminal) = (self.stage(&self.data_dir).await?, Progress::new());
        let what = described(&staged);
        let Prepared { facts, inventory, .. } = self.prepare(staged).await?;
        terminal.say(&format!("{what} can be restored"));
        match plan(&facts) {
            Ok(steps) => execute(steps, true, async |_| Ok(())).await?,
            Err(refusal) => terminal.say(&format!("dry run: a restore here would be refused now: {refusal}")),
        }
        report::volumes(&facts, &inventory).iter().for_each(|line| terminal.say(line));
        if holder(&self.data_dir).is_some() {
            terminal.say("`cluster` is running: stop it before a restore");
        }
        Ok(())
    }

    async fn stage(&self, dir: &Path) -> Result<Staged, Failure> {
        let mut config = RestoreConfig::new(Timestamp::now());
        config.identity.clone_from(&self.identity);
        let Some(name) = self.file.to_str().and_then(|file| file.strip_prefix("s3:")) else {
            return Ok(Staged::stage(&self.file, dir, &config).await?);
        };
        let copy = backups::temporary(dir)?;
        backups::download(&self.target.clone().or_stored(dir)?, &name.parse()?, copy.path()).await?;
        Ok(Staged::stage(copy.path(), dir, &config).await?)
    }

    async fn prepare(&self, staged: Staged) -> Result<Prepared, Failure> {
        let machine = MachineConfig { backends: self.backends.clone(), ..facts::recorded(&self.data_dir) };
        let store = EmbeddedStore::open(staged.dir().join("store"), Config::default()).await?;
        let restored = self.settle_ranges(&machine, &staged, &store).await?;
        let mut facts = facts::in_files(&machine, &staged, self.force);
        if !self.force {
            facts.preflight = facts::preflight(&machine, &restored, &store).await;
        }
        let inventory = Inventory::read(&machine.data_dir, &store).await?;
        Ok(Prepared { executor: Executor::new(machine, staged), facts, inventory })
    }

    /// Validates the CIDRs, writes `ranges.json` into the staging directory, and returns the configuration of the restored cluster.
    async fn settle_ranges(
        &self,
        machine: &MachineConfig,
        staged: &Staged,
        store: &EmbeddedStore,
    ) -> Result<MachineConfig, Failure> {
        let mut ranges = AddressRanges::default();
        (ranges.services, ranges.pods) =
            (self.service_cidr.unwrap_or(ranges.services), self.cluster_cidr.unwrap_or(ranges.pods));
        let restored = MachineConfig { data_dir: staged.dir().to_owned(), ranges, ..machine.clone() };
        let settled = ranges::settle(&restored, Some(store), &Progress::new()).await;
        Ok(settled.map_err(|error| format!("{error}; nothing was changed"))?.0)
    }
}

fn described(staged: &Staged) -> String {
    let backup =
        |it: &Manifest| format!("the backup of {} from {}", it.node, it.created.strftime("%F %T UTC"));
    staged.manifest().map_or_else(|| "the etcd snapshot".to_owned(), backup)
}
