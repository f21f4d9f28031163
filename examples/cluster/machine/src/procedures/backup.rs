//! Takes and lists backups on demand, for `cluster backup`.

use std::path::{Path, PathBuf};

use kube_cluster_backup::{BackupFileName, BackupReason, PartialFile};
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;

use super::volume::{VolumeInfo, stored};
use crate::components::maintenance::backups::{self, SnapshotSource, WrittenBackup};
use crate::components::maintenance::s3;
use crate::config::{BackupTarget, CustomBackends};
use crate::procedures::error::Error;

/// The result of [`take_backup_with`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TakenBackup {
    /// The verified file.
    pub file: PathBuf,
    /// The uploaded copy as `s3:NAME`, if a bucket is configured.
    pub remote: Option<PathBuf>,
    /// The PersistentVolumes in the backup, which holds none of their data. `None` if they could not be read.
    pub omitted_volumes: Option<Vec<VolumeInfo>>,
}

/// A machine's backups, oldest first. [`Restore`](crate::procedure::Restore) accepts each path.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupFiles {
    /// The files in the backup directory.
    pub local: Vec<PathBuf>,
    /// The objects in the S3 bucket, as `s3:NAME`.
    pub remote: Vec<PathBuf>,
}

/// Writes a verified backup to `file`, or to the backup directory, and prints nothing. Unset fields of `target` default
/// to the settings of the machine's last start. If the machine is stopped, opens the custom store of `backends`.
///
/// # Errors
/// Returns an error if the machine has no store, if it is stopped and its store is external or missing from
/// `backends`, or if the backup cannot be written or uploaded.
pub async fn take_backup_with(
    dir: &Path,
    target: BackupTarget,
    file: Option<PathBuf>,
    backends: CustomBackends,
) -> Result<TakenBackup, Error> {
    Ok(take_and_upload(dir, target, file, backends, &Progress::logged()).await?)
}

/// Like [`take_backup_with`], and reports each step to `progress`.
#[doc(hidden)]
pub async fn take_and_upload(
    dir: &Path,
    target: BackupTarget,
    file: Option<PathBuf>,
    backends: CustomBackends,
    progress: &Progress,
) -> Result<TakenBackup, Failure> {
    let config = target.or_stored(dir)?;
    let source = SnapshotSource::of(dir, backends)?;
    let WrittenBackup { name, file, snapshot } =
        backups::take_from(source, dir, &config, BackupReason::Manual, file, progress).await?;
    progress.say(&format!("{} is written and verified", file.display()));
    let omitted_volumes = report_volumes(snapshot, progress).await;

    let _activity = progress.activity("uploading the backup to S3");
    let is_uploaded = s3::upload(&config, &name, &file).await?;
    if is_uploaded {
        progress.say(&format!("s3:{name} is uploaded"));
    }
    Ok(TakenBackup { file, remote: is_uploaded.then(|| remote_path(&name)), omitted_volumes })
}

/// Lists the volumes whose data the backup lacks. The backup is good even if that fails.
async fn report_volumes(snapshot: PartialFile, progress: &Progress) -> Option<Vec<VolumeInfo>> {
    let volumes = stored::in_snapshot(snapshot).await;
    let note = match &volumes {
        Ok(volumes) => stored::omitted_note(volumes),
        Err(error) => Some(format!("the backup has no data of any volume; failed to list them: {error}")),
    };

    note.iter().for_each(|note| progress.say(note));
    volumes.ok()
}

/// Prints the backups in the backup directory and in the S3 bucket, oldest first.
///
/// # Errors
/// Returns an error if the S3 bucket cannot be listed.
pub async fn list_backups(dir: &Path, target: BackupTarget) -> Result<(), Failure> {
    let config = target.or_stored(dir)?;
    let progress = Progress::new();
    let backup_dir = config.backup_dir(dir);
    BackupFileName::in_folder(&backup_dir)
        .iter()
        .for_each(|name| progress.say(&format!("{}/{name}", backup_dir.display())));
    s3::list(&config).await?.iter().for_each(|name| progress.say(&format!("s3:{name}")));
    Ok(())
}

/// Like [`list_backups`], but returns the paths and prints nothing.
pub async fn backup_files(dir: &Path, target: BackupTarget) -> Result<BackupFiles, Error> {
    let config = target.or_stored(dir)?;
    let backup_dir = config.backup_dir(dir);
    let names = BackupFileName::in_folder(&backup_dir);

    let local = names.iter().map(|name| backup_dir.join(name.to_string())).collect();
    let remote = s3::list(&config).await?.iter().map(remote_path).collect();
    Ok(BackupFiles { local, remote })
}

fn remote_path(name: &BackupFileName) -> PathBuf {
    format!("s3:{name}").into()
}
