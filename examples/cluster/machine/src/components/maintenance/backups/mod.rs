//! Takes on-demand and scheduled backups.

mod cluster_keys;
mod source;
mod staging;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use kube_cluster_backup::internal::{PartialFile, is_backup};
use kube_cluster_backup::{Backup, BackupFileName, BackupReason};
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{json_file, reach};
use tokio::time::{sleep, timeout};

use super::s3;
use crate::components::addons;
use crate::components::health::{HealthBoard, Reason};
use crate::config::{CustomBackends, MaintenanceConfig};
use crate::resolve::specs::MaintenanceSpec;
use crate::state::backup_ledger::BackupLedger;
use crate::state::node_name;

pub(crate) use source::SnapshotSource;
pub(crate) use staging::check_room_for_upgrade;

/// The interval between checks of the backup schedule. Also delays the first check, to keep load off startup.
const POLL_INTERVAL: Duration = Duration::from_secs(5 * 60);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Backs up the built-in store with [`take_from`].
pub(crate) async fn take(
    dir: &Path,
    config: &MaintenanceConfig,
    reason: BackupReason,
    file: Option<PathBuf>,
    progress: &Progress,
) -> Result<(BackupFileName, PathBuf), Failure> {
    let written = take_from(SnapshotSource::BuiltIn, dir, config, reason, file, progress).await?;
    Ok((written.name, written.file))
}

pub(crate) struct WrittenBackup {
    pub(crate) name: BackupFileName,
    pub(crate) file: PathBuf,
    /// The unencrypted snapshot, which is deleted when dropped.
    pub(crate) snapshot: PartialFile,
}

/// Writes a backup to `file` or, by default, to the backup directory, then deletes this machine's expired backups from
/// that directory.
pub(crate) async fn take_from(
    source: SnapshotSource,
    dir: &Path,
    config: &MaintenanceConfig,
    reason: BackupReason,
    file: Option<PathBuf>,
    progress: &Progress,
) -> Result<WrittenBackup, Failure> {
    let written = write(source, dir, config, reason, file, progress).await?;
    record_and_expire(&mut BackupLedger::default(), dir, config, &written.name)?;
    Ok(written)
}

async fn write(
    source: SnapshotSource,
    dir: &Path,
    config: &MaintenanceConfig,
    reason: BackupReason,
    file: Option<PathBuf>,
    progress: &Progress,
) -> Result<WrittenBackup, Failure> {
    let backup_dir = config.backup_dir(dir);
    let mut backup = Backup::new(dir, node_name::stored(dir)?, Timestamp::now());
    backup.recipients.clone_from(&config.target.backup_recipient);
    backup.addons = config.addons_dir.as_deref().and_then(addons::files_for_backup);

    // A backup that was killed may have left a partial file, which takes up the space for this one.
    PartialFile::remove_abandoned(backup_dir.as_path());
    if let Some(parent) = file.as_deref().and_then(Path::parent) {
        PartialFile::remove_abandoned(parent);
    }

    if file.is_none() && !backup_dir.exists() {
        make_private(&backup_dir)?;
    }

    let name = BackupFileName::of(&backup, reason);
    let file = file.unwrap_or_else(|| backup_dir.join(name.to_string()));

    let staging_dir = staging::directory(dir, &file, name.encrypted);
    let snapshot = create_temp_file(&staging_dir)?;
    save_snapshot(source, dir, &snapshot, progress)
        .await
        .map_err(|error| staging::with_remedy(error, &staging_dir))?;

    let _activity = progress.activity("compressing and verifying the backup");
    tokio::task::spawn_blocking(move || -> Result<WrittenBackup, Failure> {
        backup.write(snapshot.path(), &file)?;
        Ok(WrittenBackup { name, file, snapshot })
    })
    .await?
}

/// Adds a backup to the ledger, and deletes the local backups in the ledger that have expired with it.
fn record_and_expire(
    ledger: &mut BackupLedger,
    dir: &Path,
    config: &MaintenanceConfig,
    taken: &BackupFileName,
) -> Result<(), Failure> {
    let backup_dir = config.backup_dir(dir);
    let schedule = config.schedule();
    ledger.add(dir, taken.clone(), schedule.retention);

    for expired in schedule.expired(&ledger.select(list_local(&backup_dir)), taken) {
        let expired = backup_dir.join(expired.to_string());
        json_file::remove(&expired)?;
        tracing::info!(file = %expired.display(), "deleted an expired backup");
    }
    Ok(())
}

async fn save_snapshot(
    source: SnapshotSource,
    dir: &Path,
    snapshot: &PartialFile,
    progress: &Progress,
) -> Result<(), Failure> {
    let activity = progress.activity("saving a snapshot of the store");
    let mut saving = Box::pin(source.save(dir, snapshot.as_file().try_clone()?));

    // The timeout only interrupts the wait, so that the progress display can show the file's size.
    loop {
        if let Ok(saved) = timeout(PROGRESS_INTERVAL, &mut saving).await {
            return saved;
        }

        let megabytes = snapshot.as_file().metadata()?.len() / 1_000_000;
        activity.set_detail(format!("{megabytes} MB"));
    }
}

/// Creates a temporary file in `dir`. If this process is killed, a later call removes the file.
pub(crate) fn create_temp_file(dir: &Path) -> Result<PartialFile, Failure> {
    PartialFile::create(dir).map_err(|error| {
        let error = format!("{}: {error}", dir.display());
        staging::with_remedy(error.into(), dir)
    })
}

/// Lists the backups in `dir`, without other entries that are named like one.
fn list_local(dir: &Path) -> Vec<BackupFileName> {
    let mut names = BackupFileName::in_folder(dir);
    names.retain(|name| {
        let path = dir.join(name.to_string());
        path.is_file() && is_backup(&path).unwrap_or(false)
    });
    names
}

/// Takes and uploads each backup when it is due, and reports failures to the machine's health.
pub(super) async fn run_scheduled(spec: &MaintenanceSpec, health: &HealthBoard) -> Infallible {
    let interval = spec.backups.schedule().interval.unsigned_abs();
    let poll_interval = if interval.is_zero() { POLL_INTERVAL } else { interval.min(POLL_INTERVAL) };
    let mut pending_upload = None;
    let mut ledger = BackupLedger::read(&spec.data_dir);

    loop {
        sleep(poll_interval).await;

        match take_if_due(spec, &mut ledger).await {
            // A new backup replaces an older one that could not be uploaded.
            Ok(Some(taken)) => pending_upload = Some(taken),
            Ok(None) => {}
            Err(error) => {
                report(health, Err(ScheduledBackupError::Backup(error)));
                continue;
            }
        }

        if pending_upload.is_some() {
            let bucket = ConfiguredBucket { config: &spec.backups, ledger: &ledger };
            let outcome = upload_pending(&bucket, &mut pending_upload).await;
            report(health, outcome);
        } else {
            // A failed expiry stays reported, because only an upload tries that again.
            health.report(Reason::BackupFailed, None);
        }
    }
}

/// Reports the outcome of a scheduled backup and its upload.
fn report(health: &HealthBoard, outcome: Result<(), ScheduledBackupError>) {
    match outcome {
        Ok(()) => {
            health.report(Reason::BackupExpiryFailed, None);
            health.report(Reason::BackupFailed, None);
        }
        Err(ScheduledBackupError::Expiry(error)) => {
            let cause = format!("failed to delete expired backups: {}", reach::explained(&*error));
            health.report(Reason::BackupExpiryFailed, [cause]);
            health.report(Reason::BackupFailed, None);
        }
        Err(ScheduledBackupError::Backup(error)) => {
            let cause = format!("scheduled backup failed: {}", reach::explained(&*error));
            health.report(Reason::BackupFailed, [cause]);
        }
    }
}

/// Takes a scheduled backup if one is due, and returns its name and its file.
async fn take_if_due(
    spec: &MaintenanceSpec,
    ledger: &mut BackupLedger,
) -> Result<Option<(BackupFileName, PathBuf)>, Failure> {
    let dir = &spec.data_dir;
    let config = &spec.backups;
    let existing = ledger.select(list_local(&config.backup_dir(dir)));
    if !config.schedule().is_due(&existing, &node_name::stored(dir)?, Timestamp::now()) {
        return Ok(None);
    }

    let source = SnapshotSource::of(dir, CustomBackends::default())?;
    let written = write(source, dir, config, BackupReason::Scheduled, None, &Progress::logged()).await?;
    tracing::info!(file = %written.file.display(), "took a scheduled backup");

    record_and_expire(ledger, dir, config, &written.name)?;
    Ok(Some((written.name, written.file)))
}

/// Uploads the pending backup, if there is one, and then deletes expired ones. The backup stays pending only if its
/// upload fails: the next backup catches up on a failed expiry.
async fn upload_pending(
    remote: &impl RemoteBackups,
    pending: &mut Option<(BackupFileName, PathBuf)>,
) -> Result<(), ScheduledBackupError> {
    let Some((name, file)) = pending.clone() else { return Ok(()) };
    remote.upload(&name, &file).await.map_err(ScheduledBackupError::Backup)?;
    *pending = None;
    remote.delete_expired(&name).await.map_err(ScheduledBackupError::Expiry)
}

#[derive(Debug)]
enum ScheduledBackupError {
    /// The backup could not be taken or uploaded.
    Backup(Failure),
    /// The backup is uploaded, but expired ones could not be listed or deleted.
    Expiry(Failure),
}

/// The destination of scheduled backups: the configured S3 bucket, or a fake in tests.
trait RemoteBackups {
    async fn upload(&self, name: &BackupFileName, file: &Path) -> Result<(), Failure>;
    async fn delete_expired(&self, taken: &BackupFileName) -> Result<(), Failure>;
}

struct ConfiguredBucket<'a> {
    config: &'a MaintenanceConfig,
    /// The backups that this machine has written. Others in the bucket never expire.
    ledger: &'a BackupLedger,
}

impl RemoteBackups for ConfiguredBucket<'_> {
    async fn upload(&self, name: &BackupFileName, file: &Path) -> Result<(), Failure> {
        let is_uploaded = s3::upload(self.config, name, file).await?;
        if is_uploaded {
            tracing::info!(%name, "uploaded a backup to S3");
        }
        Ok(())
    }

    async fn delete_expired(&self, taken: &BackupFileName) -> Result<(), Failure> {
        let own_backups = self.ledger.select(s3::list(self.config).await?);

        // A backup that cannot be deleted, for example because it is locked, does not keep the others. The first
        // error is returned.
        let mut outcome = Ok(());
        for expired in self.config.schedule().expired(&own_backups, taken) {
            let deleted = s3::delete(self.config, &expired).await;
            if deleted.is_ok() {
                tracing::info!(name = %expired, "deleted an expired backup in S3");
            }
            outcome = outcome.and(deleted);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A bucket that refuses the first upload, and every listing.
    #[derive(Default)]
    struct FaultyBucket {
        calls: RefCell<Vec<&'static str>>,
    }

    impl RemoteBackups for FaultyBucket {
        async fn upload(&self, _: &BackupFileName, _: &Path) -> Result<(), Failure> {
            self.calls.borrow_mut().push("upload");
            if self.calls.borrow().len() == 1 { Err("upload refused".into()) } else { Ok(()) }
        }

        async fn delete_expired(&self, _: &BackupFileName) -> Result<(), Failure> {
            self.calls.borrow_mut().push("delete_expired");
            Err("listing refused".into())
        }
    }

    #[tokio::test]
    async fn s3_upload_is_repeated_after_failed_upload_but_not_after_failed_expiry() {
        let name = "scheduled-n-20260101T000000Z.tar.gz".parse().unwrap();
        let bucket = FaultyBucket::default();
        let mut pending = Some((name, PathBuf::new()));
        assert!(matches!(upload_pending(&bucket, &mut pending).await, Err(ScheduledBackupError::Backup(_))));
        assert!(matches!(upload_pending(&bucket, &mut pending).await, Err(ScheduledBackupError::Expiry(_))));
        upload_pending(&bucket, &mut pending).await.unwrap();
        assert_eq!(bucket.calls.take(), ["upload", "upload", "delete_expired"]);
    }
}
