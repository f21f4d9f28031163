//! Chooses the disk for the snapshot from which a backup is made.

use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_store::engine::LogEngine;

use crate::config::MaintenanceConfig;
use crate::state::disk_space::free_bytes;

/// A snapshot can be several times larger than the store's files, whose values are compressed.
const SNAPSHOT_FACTOR: u64 = 4;
/// The space that a running store needs for its next log segments.
const RESERVE_BYTES: u64 = 128 << 20;
/// A disk with less free space counts as full.
const FULL_BYTES: u64 = 1 << 20;

/// Returns the data directory if its disk has room. Otherwise returns the directory of the backup `file` or, since
/// the snapshot is plaintext, the temporary directory for an encrypted backup.
pub(super) fn directory(data_dir: &Path, file: &Path, is_encrypted: bool) -> PathBuf {
    let other = match file.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        _ if is_encrypted => std::env::temp_dir(),
        parent => parent.unwrap_or(Path::new(".")).to_owned(),
    };
    let is_short = needs_other_disk(store_bytes(data_dir), free_bytes(data_dir), free_bytes(&other));
    if is_short { other } else { data_dir.to_owned() }
}

/// Adds the remedy to an error from writing the snapshot, if the disk of `dir` is full.
pub(super) fn with_remedy(error: Failure, dir: &Path) -> Failure {
    match free_bytes(dir) < FULL_BYTES {
        true => {
            format!("{error}; the disk of {} is full: free space, or back up to another disk", dir.display())
                .into()
        }
        false => error,
    }
}

/// Fails if the backup with which a new binary starts may not fit. The machine would stop, and not start again.
pub(crate) fn check_room_for_upgrade(data_dir: &Path) -> Result<(), Failure> {
    let config = MaintenanceConfig::stored(data_dir)?;
    let backup_dir = config.backup_dir(data_dir);
    let needed = store_bytes(data_dir).saturating_mul(SNAPSHOT_FACTOR);
    let free = backup_dir.ancestors().find(|dir| dir.exists()).map_or(0, free_bytes);

    if free >= needed || config.schedule().retention == 0 {
        return Ok(());
    }

    let dir = backup_dir.display();
    let mebibytes = needed.div_ceil(1 << 20);
    Err(format!(
        "the backup before an upgrade needs {mebibytes}Mi in {dir}: free space, or change --backup-dir"
    )
    .into())
}

fn needs_other_disk(store_bytes: u64, free: u64, other_free: u64) -> bool {
    free < store_bytes.saturating_mul(SNAPSHOT_FACTOR).saturating_add(RESERVE_BYTES) && free < other_free
}

fn store_bytes(data_dir: &Path) -> u64 {
    let files = ["store", "rocksdb"].into_iter().flat_map(|name| data_dir.join(name).read_dir()).flatten();
    let spare_prefix = LogEngine::SPARE_FILE_PREFIX.as_bytes();
    let used = files.flatten().filter(|file| !file.file_name().as_encoded_bytes().starts_with(spare_prefix));
    used.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_needs_room_for_backup_of_store() {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path();
        check_room_for_upgrade(dir).unwrap();

        std::fs::create_dir(dir.join("store")).unwrap();
        let spare = dir.join(format!("store/{}0", LogEngine::SPARE_FILE_PREFIX));
        std::fs::File::create(&spare).unwrap().set_len(free_bytes(dir)).unwrap();
        check_room_for_upgrade(dir).unwrap();

        std::fs::rename(spare, dir.join("store/00000001.log")).unwrap();
        assert!(check_room_for_upgrade(dir).unwrap_err().to_string().contains("free space"));
    }

    #[test]
    fn backup_snapshot_leaves_data_disk_only_when_that_is_short_of_space() {
        for (free, other_free, expected) in
            [(0, 1, true), (400, 900, true), (400, 300, false), (600, 900, false)]
        {
            assert_eq!(
                needs_other_disk(100 << 20, free << 20, other_free << 20),
                expected,
                "{free} {other_free}"
            );
        }
    }
}
