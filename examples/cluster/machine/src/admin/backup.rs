//! Backups on request.

use std::path::{Path, PathBuf};

use kube_cluster_backup::{Name, Reason};
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;

use crate::BackupTarget;
use crate::maintenance::{backups, store};

/// Writes a verified backup to `file`, or into the backup directory. What `target` leaves open is as at the machine's last start.
///
/// # Errors
/// If the machine has no store of its own, or the backup can't be written or uploaded.
pub async fn backup(dir: &Path, target: BackupTarget, file: Option<PathBuf>) -> Result<(), Failure> {
    let (config, terminal) = (target.or_stored(dir)?, Progress::new());
    store::refuse_external(dir)?;
    let (name, file) = backups::take(dir, &config, Reason::Manual, file).await?;
    terminal.say(&format!("{} is written and verified", file.display()));
    if backups::upload(&config, &name, &file).await? {
        terminal.say(&format!("s3:{name} is uploaded"));
    }
    Ok(())
}

/// Lists the backups in the backup directory and the bucket, the oldest first.
///
/// # Errors
/// If the bucket can't be read.
pub async fn list_backups(dir: &Path, target: BackupTarget) -> Result<(), Failure> {
    let (config, terminal) = (target.or_stored(dir)?, Progress::new());
    let backup_dir = config.backup_dir(dir);
    Name::in_folder(&backup_dir)
        .iter()
        .for_each(|name| terminal.say(&format!("{}/{name}", backup_dir.display())));
    backups::list_remote(&config).await?.iter().for_each(|name| terminal.say(&format!("s3:{name}")));
    Ok(())
}
