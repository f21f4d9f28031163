//! Takes backups, on request and on schedule.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use kube_cluster_backup::{Backup, Name, Reason};
use kube_cluster_compose::Failure;
use kube_cluster_programs::state_dir::make_private;
use kube_cluster_programs::{json_file, reach};
use tempfile::NamedTempFile;
use tokio::time::sleep;

use super::report::Report;
use super::store;
use crate::{MachineConfig, MaintenanceConfig, addons, node_name};

pub(crate) use super::s3::{download, list as list_remote, upload};

/// Between two looks at the schedule, and before the first: a machine that starts has enough to do.
const POLL_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How the names of unfinished files begin.
const PARTIAL: &str = ".partial-";

/// Backs up into `file`, or into the backup directory, where it then deletes what has expired.
pub(crate) async fn take(
    dir: &Path,
    config: &MaintenanceConfig,
    reason: Reason,
    file: Option<PathBuf>,
) -> Result<(Name, PathBuf), Failure> {
    let (folder, mut backup) =
        (config.backup_dir(dir), Backup::new(dir, node_name::stored(dir)?, Timestamp::now()));
    backup.recipients.clone_from(&config.target.backup_recipient);
    backup.addons = config.addons_dir.as_deref().and_then(addons::for_backup);
    [folder.as_path()].into_iter().chain(file.as_deref().and_then(Path::parent)).for_each(remove_abandoned);
    // Not in the backup directory, which may be meant for encrypted files only.
    let snapshot = temporary(dir)?;
    store::save(dir, snapshot.reopen()?).await?;
    if file.is_none() && !folder.exists() {
        make_private(&folder)?;
    }
    let name = Name::of(&backup, reason);
    let file = file.unwrap_or_else(|| folder.join(name.to_string()));
    let file =
        tokio::task::spawn_blocking(move || backup.write(snapshot.path(), &file).map(|_| file)).await??;
    for expired in config.schedule().expired(&Name::in_folder(&folder), &name) {
        json_file::remove(&folder.join(expired.to_string()))?;
    }
    Ok((name, file))
}

/// A file in `dir` that a later call removes if this process is killed.
pub(crate) fn temporary(dir: &Path) -> Result<NamedTempFile, Failure> {
    remove_abandoned(dir);
    let file = tempfile::Builder::new().prefix(PARTIAL).tempfile_in(dir);
    Ok(file.map_err(|error| format!("{}: {error}", dir.display()))?)
}

/// What a killed process has left.
fn remove_abandoned(folder: &Path) {
    let is_old = |file: &std::fs::DirEntry| {
        let modified = file
            .metadata()
            .and_then(|file| file.modified())
            .ok()
            .and_then(|time| Timestamp::try_from(time).ok());
        modified.is_some_and(|time| Timestamp::now().duration_since(time).as_hours() > 0)
    };
    let files = folder.read_dir().into_iter().flatten().flatten();
    for file in files.filter(|file| file.file_name().to_string_lossy().starts_with(PARTIAL)).filter(is_old) {
        // One that stays only takes room.
        let _ = std::fs::remove_file(file.path());
    }
}

pub(super) async fn scheduled(machine: &MachineConfig, report: &Report) -> Infallible {
    let (look, mut unsent) = (machine.maintenance.schedule().interval.unsigned_abs(), None);
    loop {
        sleep(if look.is_zero() { POLL_INTERVAL } else { look.min(POLL_INTERVAL) }).await;
        if let Err(error) = take_if_due(machine, &mut unsent).await {
            report
                .warn("BackupFailed", &format!("scheduled backup failed: {}", reach::explained(&*error)))
                .await;
        }
    }
}

/// `unsent` is the newest backup for as long as the bucket lacks it.
async fn take_if_due(machine: &MachineConfig, unsent: &mut Option<(Name, PathBuf)>) -> Result<(), Failure> {
    let (dir, config) = (&machine.data_dir, &machine.maintenance);
    if config.schedule().is_due(
        &Name::in_folder(&config.backup_dir(dir)),
        &node_name::stored(dir)?,
        Timestamp::now(),
    ) {
        *unsent = Some(take(dir, config, Reason::Scheduled, None).await?);
    }
    if let Some((name, file)) = unsent {
        upload(config, name, file).await?;
        tracing::info!(file = %file.display(), "took a scheduled backup");
    }
    *unsent = None;
    Ok(())
}
