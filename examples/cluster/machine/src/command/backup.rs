//! `cluster backup`.

use std::path::{Path, PathBuf};

use clap::Args;
use kube_cluster_backup::{Name, Reason};
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;

use super::DataDir;
use crate::maintenance::{BackupTarget, backups, store};
use crate::node_name;

/// Words that are likely meant as a subcommand. Taken for a file name, they would put all keys in an unexpected file.
const VERBS: [&str; 22] = [
    "create", "save", "new", "now", "take", "run", "restore", "delete", "remove", "rm", "prune", "clean",
    "verify", "check", "status", "show", "get", "describe", "info", "schedule", "download", "help",
];

#[derive(Args, Debug)]
pub(super) struct BackupCommand {
    /// The file to create [default: a new one in --backup-dir]. `list` is short for --list.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Only list the backups in --backup-dir and in S3, the oldest first.
    #[arg(long, conflicts_with = "file")]
    list: bool,
    #[command(flatten)]
    of: DataDir,
    #[command(flatten)]
    flags: BackupTarget,
}

impl BackupCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (dir, terminal) = (&self.of.data_dir, Progress::new());
        let flags = self.flags.or_stored(dir)?;
        let word = self.file.as_deref().and_then(Path::to_str).unwrap_or_default().to_lowercase();
        if VERBS.contains(&word.as_str()) {
            return Err(format!("`cluster backup` has no subcommand {word}: see --help, or write ./{word} for a file of that name").into());
        }
        if self.list || ["list", "ls"].contains(&word.as_str()) {
            let folder = flags.backup_dir(dir);
            Name::in_folder(&folder)
                .iter()
                .for_each(|name| terminal.say(&format!("{}/{name}", folder.display())));
            backups::list_remote(&flags).await?.iter().for_each(|name| terminal.say(&format!("s3:{name}")));
            return Ok(());
        }
        store::refuse_external(dir)?;
        node_name::recall(&self.of.flags()?);
        let (name, file) = backups::take(dir, &flags, Reason::Manual, self.file).await?;
        terminal.say(&format!("{} is written and verified", file.display()));
        if backups::upload(&flags, &name, &file).await? {
            terminal.say(&format!("s3:{name} is uploaded"));
        }
        Ok(())
    }
}
