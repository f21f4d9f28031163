//! Takes and lists backups on demand, for `cluster backup`.

use std::path::{Path, PathBuf};

use kube_cluster_backup::{BackupFileName, BackupReason};
use kube_cluster_compose::Failure;
use kube_cluster_programs::activity::Activity;
use kube_cluster_programs::progress::Progress;

use crate::components::maintenance::{backups, s3};
use crate::config::BackupTarget;
use crate::state::store;

/// Writes a verified backup to `file`, or to the backup directory. Unset fields of `target` default to the
/// settings of the machine's last start.
///
/// # Errors
/// Returns an error if the machine has no local store, or the backup cannot be written or uploaded.
pub async fn backup(dir: &Path, target: BackupTarget, file: Option<PathBuf>) -> Result<(), Failure> {
    let config = target.or_stored(dir)?;
    let terminal = Progress::new();
    store::refuse_external(dir)?;
    let (name, file) = backups::take(dir, &config, BackupReason::Manual, file).await?;
    terminal.say(&format!("{} is written and verified", file.display()));
    let _activity = Activity::start("uploading the backup to S3");
    if s3::upload(&config, &name, &file).await? {
        terminal.say(&format!("s3:{name} is uploaded"));
    }
    Ok(())
}

/// Prints the backups in the backup directory and in the S3 bucket, oldest first.
///
/// # Errors
/// Returns an error if the S3 bucket cannot be listed.
pub async fn list_backups(dir: &Path, target: BackupTarget) -> Result<(), Failure> {
    let config = target.or_stored(dir)?;
    let terminal = Progress::new();
    let backup_dir = config.backup_dir(dir);
    BackupFileName::in_folder(&backup_dir)
        .iter()
        .for_each(|name| terminal.say(&format!("{}/{name}", backup_dir.display())));
    s3::list(&config).await?.iter().for_each(|name| terminal.say(&format!("s3:{name}")));
    Ok(())
}
