//! Chooses the disk for the snapshot from which a backup is made.

use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_store::engine::LogEngine;

use crate::config::MaintenanceConfig;
use crate::host::directory::readable_entries;
use crate::state::disk_space::free_bytes;

const MIB: u64 = 1 << 20;
/// A snapshot can be several times larger than the store's files, whose values are compressed.
const SNAPSHOT_FACTOR: u64 = 4;
/// The space that a running store needs for its next log segments.
const RESERVE_BYTES: u64 = 128 * MIB;
/// A disk with less free space counts as full.
const FULL_BYTES: u64 = MIB;

/// Returns the directory for the snapshot of the backup `file`. That is the data directory if its disk has room.
pub(super) fn directory(data_dir: &Path, file: &Path, is_encrypted: bool) -> PathBuf {
    let other = if is_encrypted {
        // The snapshot is plaintext, so it must not go to the destination of an encrypted backup.
        std::env::temp_dir()
    } else {
        let parent = file.parent().filter(|dir| !dir.is_empty());
        parent.unwrap_or(Path::new(".")).to_owned()
    };

    let is_short = needs_other_disk(store_bytes(data_dir), free_bytes(data_dir), free_bytes(&other));
    if is_short { other } else { data_dir.to_owned() }
}

/// Adds the remedy to an error from writing the snapshot, if the disk of `dir` is full.
pub(super) fn with_remedy(error: Failure, dir: &Path) -> Failure {
    if free_bytes(dir) >= FULL_BYTES {
        return error;
    }
    format!("{error}; the disk of {} is full: free space, or back up to another disk", dir.display()).into()
}

/// Fails if the backup with which a new binary starts may not fit. The machine would stop, and not start again.
pub(crate) fn check_room_for_upgrade(data_dir: &Path) -> Result<(), Failure> {
    let config = MaintenanceConfig::stored(data_dir)?;
    let backup_dir = config.backup_dir(data_dir);
    let needed = store_bytes(data_dir).saturating_mul(SNAPSHOT_FACTOR);

    // The backup directory does not exist before the first backup.
    let free = backup_dir.ancestors().find(|dir| dir.exists()).map_or(0, free_bytes);
    if free >= needed || config.schedule().retention == 0 {
        return Ok(());
    }

    let dir = backup_dir.display();
    let mebibytes = needed.div_ceil(MIB);
    Err(format!(
        "the backup before an upgrade needs {mebibytes}Mi in {dir}: free space, or change --backup-dir"
    )
    .into())
}

fn needs_other_disk(store_bytes: u64, free: u64, other_free: u64) -> bool {
    let needed = store_bytes.saturating_mul(SNAPSHOT_FACTOR).saturating_add(RESERVE_BYTES);
    free < needed && free < other_free
}

/// Returns the size of the built-in store's files, whichever engine it uses.
fn store_bytes(data_dir: &Path) -> u64 {
    let spare_prefix = LogEngine::SPARE_FILE_PREFIX.as_bytes();

    let mut total = 0;
    for engine_dir in ["store", "rocksdb"] {
        for file in readable_entries(&data_dir.join(engine_dir)) {
            // A spare file only reserves space, and adds nothing to a snapshot.
            let is_spare = file.file_name().as_encoded_bytes().starts_with(spare_prefix);
            if !is_spare && let Ok(metadata) = file.metadata() {
                total += metadata.len();
            }
        }
    }
    total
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
