//! The part of a disk that kept namespaces may take. The store usually shares that disk.

use std::io;
use std::path::Path;

use crate::{Error, Result};

/// All files together may take one part in this many of the disk.
const SHARE_DIVISOR: u64 = 20;
/// A write leaves one part in this many of the disk free, or [`MAX_RESERVE_BYTES`].
const RESERVE_DIVISOR: u64 = 50;
const MAX_RESERVE_BYTES: u64 = 256 << 20;

/// The size of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskSpace {
    total: u64,
    available: u64,
}

impl DiskSpace {
    /// Measures the file system of `dir`. Performs blocking I/O.
    pub(super) fn of(dir: &Path) -> Result<Self> {
        let disk = rustix::fs::statvfs(dir).map_err(|errno| Error::io_at(dir)(errno.into()))?;
        // Some network and FUSE file systems report no size.
        if disk.f_blocks == 0 {
            return Ok(Self { total: u64::MAX, available: u64::MAX });
        }

        let total = disk.f_blocks.saturating_mul(disk.f_frsize);
        Ok(Self { total, available: disk.f_bavail.saturating_mul(disk.f_frsize) })
    }

    /// Returns the limit for all files together, in bytes.
    pub(super) fn share(self) -> u64 {
        self.total / SHARE_DIVISOR
    }

    /// Fails if `bytes` more would leave too little for the store.
    pub(super) fn check_room(self, bytes: u64) -> io::Result<()> {
        let reserve = (self.total / RESERVE_DIVISOR).min(MAX_RESERVE_BYTES);
        if self.available < bytes.saturating_add(reserve) {
            let message = format!("the disk has only {} MiB free", self.available >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_namespaces_leave_a_reserve_on_the_disk() {
        for (total, available, fits) in
            [(1000, 30, true), (1000, 29, false), (1 << 20, 266, true), (1 << 20, 265, false)]
        {
            let disk = DiskSpace { total: total << 20, available: available << 20 };
            assert_eq!(disk.check_room(10 << 20).is_ok(), fits, "{disk:?}");
        }
    }
}
