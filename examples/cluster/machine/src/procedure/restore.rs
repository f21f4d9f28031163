//! `cluster restore`.

mod guard;

use std::path::{Path, PathBuf};

use ipnet::IpNet;
use jiff::Timestamp;
use kube_cluster_backup::{Manifest, Restore as Staged, RestoreConfig};
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::{StateDir, make_private};
use kube_store::{Config, EmbeddedStore};

use crate::maintenance::state::State;
use crate::maintenance::{backups, state};
use crate::static_pods::ROLES;
use crate::{
    AddressRanges, BackupTarget, MachineConfig, fence, join, node_name, ranges, settings, static_pods,
};

/// What makes a machine one of several; the restored store has no other members.
const MEMBERSHIP: [&str; 4] = ["control-plane.json", "joined.json", "kubelet/pki", settings::CACHE_FILE];

/// Replaces a machine's data with a backup.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Restore {
    /// A file of `cluster backup` or of `etcdctl snapshot save`, or s3:NAME as `cluster backup --list` prints it.
    pub file: PathBuf,
    /// The age identity file that decrypts it.
    pub identity: Option<PathBuf>,
    /// Only check that it can be restored. The cluster may be running.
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
}

impl Restore {
    /// Runs the procedure.
    pub async fn run(self) -> Result<(), Failure> {
        let dir = &self.data_dir;
        let is_new = !dir.exists();
        make_private(dir)?;
        let outcome = self.restore().await;
        if is_new && !dir.join(state::FILE).exists() {
            json_file::remove(&dir.join("lock"))?;
            std::fs::remove_dir(dir)?;
        }
        outcome
    }

    async fn restore(&self) -> Result<(), Failure> {
        let (dir, terminal) = (&self.data_dir, Progress::new());
        let (staged, machine) = (self.stage(dir).await?, MachineConfig::stored(dir)?);
        let what = described(&staged);
        let store = EmbeddedStore::open(staged.dir().join("store"), Config::default()).await?;
        let restored = self.settle_ranges(&machine, &staged, &store).await?;
        if self.dry_run {
            terminal.say(&format!("{what} can be restored"));
            return Ok(());
        }
        let _ours = StateDir::open(dir)?;
        if !self.force {
            guard::check(&machine, &restored, &store).await?;
        }
        drop(store);
        let has_addons = staged.dir().join("addons").exists();
        if let Some(kept) = install(&machine, staged).await? {
            terminal.say(&format!("what it replaces is in {}", kept.display()));
        }
        if has_addons {
            terminal.say(&format!(
                "the files of its addons are in {}: copy them if the cluster has an --addons-dir",
                dir.join("addons").display()
            ));
        }
        terminal.say(&format!(
            "{what} is restored: start `cluster`, then `kubectl delete node` those that are gone"
        ));
        Ok(())
    }

    /// Validates the CIDRs, writes `ranges.json` into the staging directory, and returns the flags of the restored cluster.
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
}

async fn install(machine: &MachineConfig, staged: Staged) -> Result<Option<PathBuf>, Failure> {
    let dir = &machine.data_dir;
    if dir.join("kubelet").exists() {
        // The machine keeps its name, whatever the restored certificates say.
        node_name::settle(&mut machine.clone())?;
    }
    join::keep_settings(machine)?;
    // An etcd snapshot brings no PKI.
    let pki_in = if staged.manifest().is_some() { staged.dir() } else { dir };
    if pki_in.join("pki").exists() {
        fence::add_epochs(pki_in, fence::read_epochs(dir).unwrap_or_default())?;
        fence::advance(pki_in, Timestamp::now())?;
    }
    static_pods::stop(machine, &ROLES).await?;
    // From here on, an interrupted restore is lost data and no first start.
    let mut state = State::default();
    (state.has_store, state.program) = (true, state::program());
    state.write(dir)?;
    let manifests = ROLES.map(|role| format!("manifests/{role}.yaml.old"));
    Ok(staged.install(&Vec::from_iter(manifests.iter().map(String::as_str).chain(MEMBERSHIP)))?)
}

fn described(staged: &Staged) -> String {
    let backup =
        |it: &Manifest| format!("the backup of {} from {}", it.node, it.created.strftime("%F %T UTC"));
    staged.manifest().map_or_else(|| "the etcd snapshot".to_owned(), backup)
}
