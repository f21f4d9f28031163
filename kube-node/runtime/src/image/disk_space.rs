//! Stops a download or an extraction before it fills the disk.
//!
//! The reserve is far below the kubelet's default eviction thresholds. A pull must be able to cross those, because
//! that starts the garbage collection which makes room for it.

use std::io::{Error, ErrorKind, Result};
use std::os::fd::OwnedFd;

/// Images leave one part in this many of a disk's bytes and inodes free, up to the following amounts.
const RESERVE_DIVISOR: u64 = 20;
const MAX_RESERVED_BYTES: u64 = 512 << 20;
const MAX_RESERVED_INODES: u64 = 10_000;
/// The bytes that are written between two checks.
const CHECK_INTERVAL_BYTES: u64 = 1 << 20;

/// Watches the free space of one file system while a pull writes to it.
pub(super) struct DiskSpaceGuard {
    file: OwnedFd,
    unchecked_bytes: u64,
}

impl DiskSpaceGuard {
    /// Watches the file system that `file` is on.
    pub(super) fn new(file: OwnedFd) -> Self {
        // Starting with a full interval makes the first charge check the disk, however small it is.
        Self { file, unchecked_bytes: CHECK_INTERVAL_BYTES }
    }

    /// Fails with [`ErrorKind::StorageFull`] unless `bytes` more fit. The check is left out for small amounts,
    /// until they add up.
    pub(super) fn charge(&mut self, bytes: u64) -> Result<()> {
        self.unchecked_bytes = self.unchecked_bytes.saturating_add(bytes);
        if self.unchecked_bytes < CHECK_INTERVAL_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;

        // The write itself reports the fault of a file system that cannot be measured.
        let Ok(disk) = rustix::fs::fstatvfs(&self.file) else { return Ok(()) };
        let space = DiskSpace {
            total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            total_inodes: disk.f_files,
            free_inodes: disk.f_favail,
        };
        space.check(bytes)
    }
}

/// Returns whether a pull has failed for lack of space.
pub(super) fn is_disk_full(error: &kube_node_seam::Error) -> bool {
    matches!(error, kube_node_seam::Error::Io { source, .. } if source.kind() == ErrorKind::StorageFull)
}

/// The size of a file system. A total is zero if it has no such limit.
struct DiskSpace {
    total_bytes: u64,
    free_bytes: u64,
    total_inodes: u64,
    free_inodes: u64,
}

impl DiskSpace {
    fn check(&self, needed: u64) -> Result<()> {
        let reserved = MAX_RESERVED_BYTES.min(self.total_bytes / RESERVE_DIVISOR);
        if self.total_bytes > 0 && needed.saturating_add(reserved) > self.free_bytes {
            return Err(does_not_fit(format!(
                "it needs at least {} MiB more, {} MiB are free, and images leave {} MiB",
                needed.div_ceil(1 << 20),
                self.free_bytes >> 20,
                reserved >> 20,
            )));
        }

        let reserved = MAX_RESERVED_INODES.min(self.total_inodes / RESERVE_DIVISOR);
        if self.free_inodes < reserved {
            return Err(does_not_fit(format!("it has too many files, and images leave {reserved} inodes")));
        }
        Ok(())
    }
}

/// Returns the error for a full disk. It starts with the text of `ENOSPC`, which users and `cluster why` search for.
fn does_not_fit(cause: String) -> Error {
    Error::new(ErrorKind::StorageFull, format!("no space left on device for the image: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_reserve_follows_the_size_of_the_disk() {
        const MIB: u64 = 1 << 20;
        for (total, free, needed, fits) in [
            (200, 30, 20, true),
            (200, 30, 21, false),
            (1 << 20, 600, 88, true),
            (1 << 20, 600, 89, false),
            (0, 0, 100, true),
        ] {
            let space = DiskSpace {
                total_bytes: total * MIB,
                free_bytes: free * MIB,
                total_inodes: 0,
                free_inodes: 0,
            };
            assert_eq!(space.check(needed * MIB).is_ok(), fits, "{total} {free} {needed}");
        }

        for (free_inodes, fits) in [(50, true), (49, false)] {
            let space = DiskSpace { total_bytes: 0, free_bytes: 0, total_inodes: 1000, free_inodes };
            assert_eq!(space.check(0).is_ok(), fits);
        }
    }
}
