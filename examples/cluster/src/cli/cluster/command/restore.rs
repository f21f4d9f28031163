//! `cluster restore`.

use std::path::{Path, PathBuf};

use clap::Args;
use jiff::Timestamp;
use kube_store::{Config, EmbeddedStore};

use super::DataDir;
use crate::backup::{Manifest, Restore, RestoreConfig};
use crate::cli::Failure;
use crate::cli::cluster::maintenance::state::{self, State};
use crate::cli::cluster::maintenance::{BackupTarget, backups};
use crate::cli::cluster::statics::{self, ROLES};
use crate::cli::cluster::{node_name, ranges};
use crate::cli::progress::Progress;
use crate::cli::state_dir::{StateDir, make_private};

/// What makes a machine one of several; the restored store has no other members.
const MEMBERSHIP: [&str; 3] = ["control-plane.json", "joined.json", "kubelet/pki"];

#[derive(Args, Debug)]
pub(super) struct RestoreCommand {
    /// A file of `cluster backup` or of `etcdctl snapshot save`, or s3:NAME as `cluster backup --list` prints it.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The age identity file that decrypts it.
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Only check that it can be restored. The cluster may be running.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    of: DataDir,
    #[command(flatten)]
    flags: BackupTarget,
}

impl RestoreCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (dir, terminal) = (&self.of.data_dir, Progress::new());
        let is_new = !dir.exists();
        make_private(dir)?;
        let staged =
            self.stage(dir).await.map(|staged| (described(&staged), Some(staged).filter(|_| !self.dry_run)));
        if is_new && !matches!(staged, Ok((_, Some(_)))) {
            std::fs::remove_dir(dir)?;
        }
        let (what, staged) = staged?;
        let Some(staged) = staged else {
            terminal.say(&format!("{what} can be restored"));
            return Ok(());
        };
        let _ours = StateDir::open(dir)?;
        if let Some(kept) = self.install(staged).await? {
            terminal.say(&format!("what it replaces is in {}", kept.display()));
        }
        terminal.say(&format!(
            "{what} is restored: start `cluster`, then `kubectl delete node` those that are gone"
        ));
        Ok(())
    }

    async fn stage(&self, dir: &Path) -> Result<Restore, Failure> {
        let mut config = RestoreConfig::new(Timestamp::now());
        config.identity.clone_from(&self.identity);
        let Some(name) = self.file.to_str().and_then(|file| file.strip_prefix("s3:")) else {
            return Ok(Restore::stage(&self.file, dir, &config).await?);
        };
        let copy = tempfile::NamedTempFile::new_in(dir)?;
        backups::download(&self.flags.clone().or_stored(dir)?, &name.parse()?, copy.path()).await?;
        Ok(Restore::stage(copy.path(), dir, &config).await?)
    }

    async fn install(&self, staged: Restore) -> Result<Option<PathBuf>, Failure> {
        let (flags, dir) = (self.of.flags()?, &self.of.data_dir);
        if dir.join("kubelet").exists() {
            // The machine keeps its name, whatever the restored certificates say.
            node_name::settle(&flags)?;
        }
        statics::retire(&flags, &ROLES).await?;
        // From here on, an interrupted restore is lost data and no first start.
        let mut state = State::default();
        (state.has_store, state.program) = (true, state::program());
        state.write(dir)?;
        let manifests = ROLES.map(|role| format!("manifests/{role}.yaml.old"));
        let outdated = Vec::from_iter(manifests.iter().map(String::as_str).chain(MEMBERSHIP));
        let kept = staged.install(&outdated)?;
        // Static pods could not ask the store for the ranges.
        let store = EmbeddedStore::open(dir.join("store"), Config::default()).await?;
        ranges::settle(&flags, Some(&store), &Progress::new()).await?;
        Ok(kept)
    }
}

fn described(staged: &Restore) -> String {
    let backup =
        |it: &Manifest| format!("the backup of {} from {}", it.node, it.created.strftime("%F %T UTC"));
    staged.manifest().map_or_else(|| "the etcd snapshot".to_owned(), backup)
}
