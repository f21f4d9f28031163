//! Keeps a machine able to start on a full disk, because only a running kubelet evicts the pods that filled it.
//!
//! A start rewrites no unchanged file. But the store's last segment may be full, and after a reboot static pods need
//! new containers. A reserve file holds the space for both. It is released only at a start: earlier, the pod that
//! fills the disk would take that space too.

use std::convert::Infallible;
use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

const RESERVE_FILE: &str = "store/kube-store.reserve";
const RESERVE_MAGIC: &[u8] = b"kube-store reserve\n";
const RESERVE_BYTES: u64 = 8 << 20;
/// The free space from which the reserve is created.
const AMPLE_BYTES: u64 = 4 * RESERVE_BYTES;
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The space for the certificates, manifests and records that a changed setting rewrites.
const RESTART_BYTES: usize = 256 << 10;
/// The space for the shared libraries in an image of the binary.
const LIBRARY_BYTES: u64 = 8 << 20;

/// Returns the bytes that are available on the disk of `dir`, or 0 if that is unknown.
pub(crate) fn free_bytes(dir: &Path) -> u64 {
    statvfs(dir).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Fails if a restart with other settings could not write its files. A trial write also covers quotas, inodes and
/// root's reserved blocks, which [`free_bytes`] does not.
pub(crate) fn check_room_for_restart(dir: &Path) -> Result<(), Failure> {
    let written = tempfile::tempfile_in(dir).and_then(|mut file| file.write_all(&vec![0; RESTART_BYTES]));
    Ok(written.map_err(|error| format!("{}: {error}", dir.display()))?)
}

/// Fails if `count` images of `binary` may not fit. The running binary's stay until their containers are gone.
///
/// The error is the text of the machine's [`BinaryCheck`](super::rollout::BinaryCheck), which is stored on its Node.
pub(crate) fn check_room_for_images(dir: &Path, binary: &Path, count: u64) -> Result<(), String> {
    let size = binary.metadata().map_or(0, |file| file.len());
    let needed = size.saturating_add(LIBRARY_BYTES).saturating_mul(count).saturating_add(AMPLE_BYTES);
    if free_bytes(dir) >= needed {
        return Ok(());
    }

    Err(format!(
        "the new binary's images need {}Mi in {}: free space",
        needed.div_ceil(1 << 20),
        dir.display()
    ))
}

/// Deletes the reserve file if its disk is full.
pub(crate) fn release_reserve_if_full(dir: &Path) {
    let path = dir.join(RESERVE_FILE);
    let mut magic = [0; RESERVE_MAGIC.len()];
    let read = File::open(&path).and_then(|mut file| file.read_exact(&mut magic));
    if read.is_err() || magic != RESERVE_MAGIC || free_bytes(&path) >= RESERVE_BYTES {
        return;
    }

    // A journaling file system reuses the blocks only after a sync.
    match std::fs::remove_file(&path).and_then(|()| File::open(dir.join("store"))?.sync_all()) {
        Ok(()) => tracing::warn!(file = %path.display(), "the disk is full; released the reserved space"),
        Err(error) => tracing::warn!(%error, "failed to release the reserved disk space"),
    }
}

/// Creates the reserve file whenever it is missing and its disk has room.
pub(crate) async fn keep_reserve(dir: &Path) -> Infallible {
    let path = dir.join(RESERVE_FILE);
    loop {
        if !path.exists()
            && free_bytes(&dir.join("store")) >= AMPLE_BYTES
            && let Err(error) = kube_shared_base::file::replace_with(&path, 0o600, allocate_reserve)
        {
            tracing::debug!(%error, "failed to reserve disk space");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn allocate_reserve(file: &mut File) -> std::io::Result<()> {
    file.write_all(RESERVE_MAGIC)?;
    Ok(fallocate(file, FallocateFlags::empty(), 0, RESERVE_BYTES)?)
}
