//! The backups that this machine has written for its cluster. A directory or a bucket may also hold those of a lost
//! cluster, under the same node name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kube_cluster_backup::BackupFileName;

use super::history::DataDirState;
use super::volume_dirs::owner::{is_same_file, previous_path};
use crate::config::MaintenanceConfig;

/// How many names of each reason are kept beyond the retention, for backups whose deletion has failed so far.
const SPARE_NAMES: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct BackupLedger(BTreeSet<BackupFileName>);

impl BackupLedger {
    pub(crate) fn read(dir: &Path) -> Self {
        Self(own_names(dir, &DataDirState::read(dir).unwrap_or_default()))
    }

    pub(crate) fn contains(&self, name: &BackupFileName) -> bool {
        self.0.contains(name)
    }

    /// Returns those of `names` that are this machine's.
    pub(crate) fn select(&self, mut names: Vec<BackupFileName>) -> Vec<BackupFileName> {
        names.retain(|name| self.contains(name));
        names
    }

    /// Records a backup. On a full disk this value keeps the name, and a later call saves it.
    pub(crate) fn add(&mut self, dir: &Path, name: BackupFileName, retention: usize) {
        let saved = DataDirState::update(dir, |state| {
            self.0.extend(own_names(dir, state));
            self.keep_newest(retention.saturating_add(SPARE_NAMES));
            self.0.insert(name);
            state.backups = self.0.iter().map(ToString::to_string).collect();
        });

        if let Err(error) = saved {
            tracing::warn!(%error, "failed to record the backup, which will not expire after a restart");
        }
    }

    /// Keeps the newest `limit` names of each reason.
    fn keep_newest(&mut self, limit: usize) {
        let mut counts = BTreeMap::new();
        let oldest_first = std::mem::take(&mut self.0);
        for name in oldest_first.into_iter().rev() {
            let count = counts.entry(name.reason).or_insert(0);
            if *count < limit {
                *count += 1;
                self.0.insert(name);
            }
        }
    }
}

/// Leaves out the backups of the directory that `dir` was copied from, if both may keep them in one place.
fn own_names(dir: &Path, state: &DataDirState) -> BTreeSet<BackupFileName> {
    let mut names = state.backups.clone();

    if let Some(original) = previous_path(dir) {
        let config = MaintenanceConfig::stored(dir).unwrap_or_default();
        let original_config = MaintenanceConfig::stored(&original).unwrap_or_default();
        let shares_dir = is_same_file(&config.backup_dir(dir), &original_config.backup_dir(&original));

        if shares_dir || config.target.backup_s3_url.is_some() {
            let originals = DataDirState::read(&original).unwrap_or_default().backups;
            names.retain(|name| !originals.contains(name));
        }
    }
    names.iter().filter_map(|name| name.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use kube_cluster_programs::data_dir::DataDir;

    use super::*;

    #[test]
    fn backup_ledger_of_copy_leaves_out_originals_backups_in_shared_directory() {
        let root = tempfile::tempdir().unwrap();
        let original = root.path().join("original");
        let copy = root.path().join("copy");
        let name: BackupFileName = "scheduled-n-20260101T000000Z.tar.gz".parse().unwrap();

        std::fs::create_dir_all(original.join("backups")).unwrap();
        DataDir::inspect(&original).unwrap().claim().unwrap();
        BackupLedger::default().add(&original, name.clone(), 1);
        std::process::Command::new("cp").arg("-a").args([&original, &copy]).status().unwrap();
        assert!(BackupLedger::read(&copy).contains(&name));

        let mut config = MaintenanceConfig::default();
        config.target.backup_dir = Some(original.join("backups"));
        config.store(&copy).unwrap();
        assert!(!BackupLedger::read(&copy).contains(&name));

        std::fs::rename(&original, root.path().join("moved")).unwrap();
        assert!(BackupLedger::read(&root.path().join("moved")).contains(&name));
    }

    #[test]
    fn backup_ledger_is_bounded_for_each_reason_and_ends_with_state_file() {
        let dir = tempfile::tempdir().unwrap();
        let name =
            |reason: &str, year: usize| format!("{reason}-n-{year}0101T000000Z.tar.gz").parse().unwrap();

        BackupLedger::default().add(dir.path(), name("upgrade", 2000), 1);
        for year in 2001..2050 {
            BackupLedger::default().add(dir.path(), name("manual", year), 1);
        }

        let ledger = BackupLedger::read(dir.path());
        assert!(ledger.contains(&name("upgrade", 2000)) && ledger.contains(&name("manual", 2049)));
        assert!(!ledger.contains(&name("manual", 2001)));

        DataDirState::default().write(dir.path()).unwrap();
        assert!(!BackupLedger::read(dir.path()).contains(&name("manual", 2049)));
    }
}
