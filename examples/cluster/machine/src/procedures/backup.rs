//! Takes and lists backups on demand, for `cluster backup`.

use std::path::{Path, PathBuf};

use kube_cluster_backup::internal::PartialFile;
use kube_cluster_backup::{BackupFileName, BackupReason};
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Error;
use kube_cluster_programs::progress::Progress;

use super::admin::volume::{VolumeInfo, stored};
use super::report::Reporter;
use crate::components::maintenance::backups::{self, SnapshotSource, WrittenBackup};
use crate::components::maintenance::s3;
use crate::config::{BackupTarget, CustomBackends, MaintenanceConfig};

/// The result of [`Backup::execute`].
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

/// Takes or lists backups of a machine.
#[derive(Debug)]
#[non_exhaustive]
pub struct Backup {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// The destination and the encryption. Unset fields default to the settings of the machine's last start.
    pub target: BackupTarget,
    /// The file to write. Default: a new one in the backup directory.
    pub file: Option<PathBuf>,
    /// The caller's custom backends, whose store is opened if the machine is stopped.
    pub backends: CustomBackends,
}

impl Backup {
    /// Describes a backup with the settings of the machine in `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            target: BackupTarget::default(),
            file: None,
            backends: CustomBackends::default(),
        }
    }

    /// Writes a verified backup, and uploads it if a bucket is configured.
    ///
    /// # Errors
    /// Fails if the machine has no store, if it is stopped and its store is external or missing from `backends`, or if
    /// the backup cannot be written or uploaded.
    pub async fn execute(self) -> Result<TakenBackup, Error> {
        Ok(self.perform(&Progress::logged()).await?)
    }

    /// Returns the files in the backup directory, oldest first. [`Restore`](crate::procedure::Restore) accepts each.
    ///
    /// # Errors
    /// Fails if the machine's settings cannot be read.
    pub fn local_files(&self) -> Result<Vec<PathBuf>, Error> {
        let dir = self.target.clone().or_stored(&self.data_dir)?.backup_dir(&self.data_dir);
        Ok(BackupFileName::in_folder(&dir).iter().map(|name| dir.join(name.to_string())).collect())
    }

    /// Returns the objects in the S3 bucket as `s3:NAME`, oldest first. [`Restore`](crate::procedure::Restore) accepts each.
    ///
    /// # Errors
    /// Fails if the bucket cannot be listed.
    pub async fn remote_files(&self) -> Result<Vec<PathBuf>, Error> {
        let config = self.target.clone().or_stored(&self.data_dir)?;
        Ok(s3::list(&config).await?.iter().map(remote_path).collect())
    }

    pub(crate) async fn perform(self, progress: &Progress) -> Result<TakenBackup, Failure> {
        let dir = &self.data_dir;
        let config = self.target.or_stored(dir)?;
        let source = SnapshotSource::of(dir, self.backends)?;
        let WrittenBackup { name, file, snapshot } =
            backups::take_from(source, dir, &config, BackupReason::Manual, self.file, progress).await?;
        progress.say(&format!("{} is written and verified", file.display()));
        let omitted_volumes = report_volumes(snapshot, progress).await;

        let _activity = progress.activity("uploading the backup to S3");
        let is_uploaded = s3::upload(&config, &name, &file).await?;
        let remote = if is_uploaded {
            progress.say(&format!("s3:{name} is uploaded"));
            Some(remote_path(&name))
        } else {
            None
        };
        Ok(TakenBackup { file, remote, omitted_volumes })
    }
}

/// Writes a verified backup before a procedure changes the cluster, and reports its file.
pub(super) async fn take_before_change(
    dir: &Path,
    config: &MaintenanceConfig,
    reason: BackupReason,
    reporter: &Reporter,
) -> Result<(), Failure> {
    let (_, file) = backups::take(dir, config, reason, None, &reporter.progress).await?;
    reporter.say(&format!("{} is written and verified", file.display()));
    Ok(())
}

/// Lists the volumes whose data the backup lacks. The backup is good even if that fails.
async fn report_volumes(snapshot: PartialFile, progress: &Progress) -> Option<Vec<VolumeInfo>> {
    match stored::in_snapshot(snapshot).await {
        Ok(volumes) => {
            if let Some(note) = stored::omitted_note(&volumes) {
                progress.say(&note);
            }
            Some(volumes)
        }
        Err(error) => {
            progress.say(&format!("the backup has no data of any volume; failed to list them: {error}"));
            None
        }
    }
}

fn remote_path(name: &BackupFileName) -> PathBuf {
    format!("s3:{name}").into()
}
