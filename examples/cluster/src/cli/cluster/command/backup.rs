//! The `cluster backup` subcommand.

use std::path::{Path, PathBuf};

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::CustomBackends;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::procedure::Backup;
use kube_cluster_programs::progress::Progress;

use super::DataDirFlag;
use crate::cli::cluster::flags::BackupFlags;

/// Arguments that are probably meant as a subcommand. Treating one as a file name would write all private
/// keys to an unexpected file.
const SUBCOMMAND_LIKE_WORDS: [&str; 22] = [
    "create", "save", "new", "now", "take", "run", "restore", "delete", "remove", "rm", "prune", "clean",
    "verify", "check", "status", "show", "get", "describe", "info", "schedule", "download", "help",
];

#[derive(Args, Debug)]
pub(super) struct BackupCommand {
    /// Path of the backup file to create [default: a new one in --backup-dir]. The value "list" is short for
    /// --list.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// List the backups in --backup-dir and in S3, oldest first, instead of taking a backup.
    #[arg(long, conflicts_with = "file")]
    list: bool,
    #[command(flatten)]
    dir: DataDirFlag,
    #[command(flatten)]
    target: BackupFlags,
}

impl BackupCommand {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let word = self.file.as_deref().and_then(Path::to_str).unwrap_or_default().to_lowercase();
        if SUBCOMMAND_LIKE_WORDS.contains(&word.as_str()) {
            let remedy = format!("see --help, or write ./{word} for a file of that name");
            return Err(format!("`cluster backup` has no subcommand {word}: {remedy}").into());
        }

        let mut backup = Backup::new(self.dir.data_dir);
        backup.backends = backends;
        backup.target = self.target.into();

        if self.list || word == "list" || word == "ls" {
            print_paths(&backup.local_files()?);
            print_paths(&backup.remote_files().await?);
            return Ok(());
        }

        backup.file = self.file;
        perform::backup(backup, &Reporter::printing()).await
    }
}

fn print_paths(paths: &[PathBuf]) {
    for path in paths {
        Progress::new().say(&path.display().to_string());
    }
}
