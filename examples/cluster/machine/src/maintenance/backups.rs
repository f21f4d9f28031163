//! Takes on-demand and scheduled backups.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use kube_cluster_backup::{Backup, BackupFileName, BackupReason};
use kube_cluster_compose::Failure;
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{json_file, reach};
use tempfile::NamedTempFile;
use tokio::time::sleep;

use super::report::MaintenanceReporter;
use super::{s3, store};
use crate::{MachineConfig, MaintenanceConfig, addons, node_name};

pub(crate) use super::s3::{download, list as list_remote, upload};

/// The interval between checks of the backup schedule. Also delays the first check, to keep load off startup.
const POLL_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The file name prefix of incomplete files.
const PARTIAL_PREFIX: &str = ".partial-";

/// Writes a backup to `file` or, by default, to the backup directory, then deletes expired backups from that
/// directory.
pub(crate) async fn take(
    dir: &Path,
    config: &MaintenanceConfig,
    reason: BackupReason,
    file: Option<PathBuf>,
) -> Result<(BackupFileName, PathBuf), Failure> {
    let (backup_dir, mut backup) =
        (config.backup_dir(dir), Backup::new(dir, node_name::stored(dir)?, Timestamp::now()));
    backup.recipients.clone_from(&config.target.backup_recipient);
    backup.addons = config.addons_dir.as_deref().and_then(addons::files_for_backup);
    [backup_dir.as_path()]
        .into_iter()
        .chain(file.as_deref().and_then(Path::parent))
        .for_each(remove_abandoned);
    // Keep the plaintext snapshot out of the backup directory, which may be meant for encrypted files only.
    let snapshot = create_temp_file(dir)?;
    store::save(dir, snapshot.reopen()?).await?;
    if file.is_none() && !backup_dir.exists() {
        make_private(&backup_dir)?;
    }
    let name = BackupFileName::of(&backup, reason);
    let file = file.unwrap_or_else(|| backup_dir.join(name.to_string()));
    let file =
        tokio::task::spawn_blocking(move || backup.write(snapshot.path(), &file).map(|_| file)).await??;
    for expired in config.schedule().expired(&BackupFileName::in_folder(&backup_dir), &name) {
        json_file::remove(&backup_dir.join(expired.to_string()))?;
    }
    Ok((name, file))
}

/// Creates a temporary file in `dir`. If this process is killed, a later call removes the file.
pub(crate) fn create_temp_file(dir: &Path) -> Result<NamedTempFile, Failure> {
    remove_abandoned(dir);
    let file = tempfile::Builder::new().prefix(PARTIAL_PREFIX).tempfile_in(dir);
    Ok(file.map_err(|error| format!("{}: {error}", dir.display()))?)
}

/// Removes temporary files that a killed process left behind, once they are an hour old.
fn remove_abandoned(dir: &Path) {
    let is_old = |file: &std::fs::DirEntry| {
        let modified = file
            .metadata()
            .and_then(|file| file.modified())
            .ok()
            .and_then(|time| Timestamp::try_from(time).ok());
        modified.is_some_and(|time| Timestamp::now().duration_since(time).as_hours() > 0)
    };
    let files = dir.read_dir().into_iter().flatten().flatten();
    for file in
        files.filter(|file| file.file_name().to_string_lossy().starts_with(PARTIAL_PREFIX)).filter(is_old)
    {
        // Best effort: a leftover file only wastes space.
        let _ = std::fs::remove_file(file.path());
    }
}

pub(super) async fn run_scheduled(machine: &MachineConfig, report: &MaintenanceReporter) -> Infallible {
    let (interval, mut pending_upload) = (machine.maintenance.schedule().interval.unsigned_abs(), None);
    loop {
        sleep(if interval.is_zero() { POLL_INTERVAL } else { interval.min(POLL_INTERVAL) }).await;
        match take_if_due(machine, &mut pending_upload).await {
            Ok(None) => {}
            Ok(Some(taken)) => expire_remote(&machine.maintenance, &taken, report).await,
            Err(error) => {
                let message = format!("scheduled backup failed: {}", reach::explained(&*error));
                report.warn("BackupFailed", &message).await;
            }
        }
    }
}

/// Deletes expired backups from the S3 bucket. A failure does not fail the backup: the next one catches up.
async fn expire_remote(config: &MaintenanceConfig, taken: &BackupFileName, report: &MaintenanceReporter) {
    if let Err(error) = s3::delete_expired(config, taken).await {
        let message = format!("failed to delete expired backups: {}", reach::explained(&*error));
        report.warn("BackupExpiryFailed", &message).await;
    }
}

/// Takes and uploads a backup if one is due, and returns its name. `pending_upload` holds the newest backup
/// until it has reached the S3 bucket.
async fn take_if_due(
    machine: &MachineConfig,
    pending_upload: &mut Option<(BackupFileName, PathBuf)>,
) -> Result<Option<BackupFileName>, Failure> {
    let (dir, config) = (&machine.data_dir, &machine.maintenance);
    if config.schedule().is_due(
        &BackupFileName::in_folder(&config.backup_dir(dir)),
        &node_name::stored(dir)?,
        Timestamp::now(),
    ) {
        *pending_upload = Some(take(dir, config, BackupReason::Scheduled, None).await?);
    }
    if let Some((name, file)) = pending_upload {
        upload(config, name, file).await?;
        tracing::info!(file = %file.display(), "took a scheduled backup");
    }
    Ok(pending_upload.take().map(|(name, _)| name))
}
