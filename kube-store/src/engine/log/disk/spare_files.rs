//! File operations on spare files, which hold disk space for later segments. Releases that do not know them ignore them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::LazyLock;

use rustix::fs::{FallocateFlags, OFlags};

use super::{MAGIC, SYNC_WRITE_FLAGS, SegmentDir, open, write_header};
use crate::engine::LogEngine;

const PREFIX: &str = LogEngine::SPARE_FILE_PREFIX;

/// Whether this process may use the blocks that a file system keeps for root. The root of a user namespace may not.
static IS_HOST_ROOT: LazyLock<bool> = LazyLock::new(|| {
    // Only the initial user namespace maps all IDs to themselves.
    rustix::process::geteuid().is_root()
        && std::fs::read_to_string("/proc/self/uid_map")
            .is_ok_and(|map| map.split_whitespace().eq(["0", "0", "4294967295"]))
});

/// The size of a file system and its available space, in bytes.
#[derive(Debug, Clone, Copy)]
pub(in crate::engine::log) struct DiskSpace {
    pub(in crate::engine::log) total: u64,
    /// The space that this process can use.
    pub(in crate::engine::log) free: u64,
    /// The part of `free` that any user can use.
    pub(in crate::engine::log) unprivileged: u64,
}

impl SegmentDir {
    pub(in crate::engine::log) fn space(&self) -> io::Result<DiskSpace> {
        let disk = rustix::fs::statvfs(&self.dir)?;
        let total = disk.f_blocks.saturating_mul(disk.f_frsize);
        #[cfg(test)]
        if let Some(free) = self.faults.free_space() {
            return Ok(DiskSpace { total, free, unprivileged: free });
        }

        let unprivileged = disk.f_bavail.saturating_mul(disk.f_frsize);
        let free = if *IS_HOST_ROOT { disk.f_bfree.saturating_mul(disk.f_frsize) } else { unprivileged };
        Ok(DiskSpace { total, free, unprivileged })
    }

    /// Returns the sizes of the spare files, by number.
    pub(in crate::engine::log) fn spares(&self) -> io::Result<BTreeMap<u32, u32>> {
        let mut spares = BTreeMap::new();
        for entry in std::fs::read_dir(&self.dir)? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse().ok());
            if let Some(number) = number
                && let Ok(size) = u32::try_from(entry.metadata()?.len())
            {
                spares.insert(number, size);
            }
        }
        Ok(spares)
    }

    /// Creates or enlarges a spare file. Nothing is written, so this is quick.
    pub(in crate::engine::log) fn allocate_spare(&self, spare: u32, size: u32) -> io::Result<()> {
        #[cfg(test)]
        self.faults.check_free_space()?;
        let file = open(&self.spare_path(spare), OFlags::WRONLY | OFlags::CREATE)?;
        Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, size.into())?)
    }

    pub(in crate::engine::log) fn has_spare(&self, spare: u32) -> bool {
        self.spare_path(spare).try_exists().unwrap_or(true)
    }

    pub(in crate::engine::log) fn remove_spare(&self, spare: u32) -> io::Result<()> {
        match std::fs::remove_file(self.spare_path(spare)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Overwrites the old entries in a spare file with zeros.
    pub(in crate::engine::log) fn wipe_spare(&self, spare: u32, size: u32) -> io::Result<()> {
        self.zero_fill(&open(&self.spare_path(spare), OFlags::WRONLY)?, size)
    }

    /// Turns an obsolete segment into a spare file.
    pub(in crate::engine::log) fn segment_to_spare(&self, segment: u32, spare: u32) -> io::Result<()> {
        self.fail_point()?;
        std::fs::rename(self.path(segment), self.spare_path(spare))
    }

    /// Turns a spare file into an empty segment. After a failure, it has one name or the other.
    pub(in crate::engine::log) fn spare_to_segment(
        &self,
        spare: u32,
        size: u32,
        segment: u32,
    ) -> io::Result<File> {
        // The file must not get its old name back in a crash, once it has the new header.
        let dir = File::open(&self.dir)?;
        dir.sync_all()?;

        // A file from a log that was replaced may hold frames that are valid under this number.
        let path = self.spare_path(spare);
        let mut start = [0; MAGIC.len() + size_of::<u32>()];
        File::open(&path)?.read_exact_at(&mut start, 0)?;
        if start.last_chunk().is_some_and(|number| u32::from_be_bytes(*number) >= segment) {
            self.wipe_spare(spare, size)?;
        }

        let file = open(&path, SYNC_WRITE_FLAGS)?;
        self.write(&file, &write_header(segment, size), 0)?;
        file.sync_all()?;
        self.fail_point()?;
        std::fs::rename(path, self.path(segment))?;
        dir.sync_all()?;
        Ok(file)
    }

    fn spare_path(&self, spare: u32) -> PathBuf {
        self.dir.join(format!("{PREFIX}{spare}"))
    }
}
