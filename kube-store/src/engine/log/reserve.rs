//! Reserves disk space for the log, so that writes continue when other processes have filled the disk.
//!
//! While the disk has free space, the spare files are unused. Once space is low, new segments are made from them, and
//! obsolete segments become spare files, because the process that filled the disk would take any space that is freed.
//! That needs a file system that overwrites in place.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use super::clean::SCAN_RATIO;
use super::disk::SegmentDir;
use crate::engine::DiskRoom;

/// The size of a new spare file: room for the largest batch of a store outside a Raft group.
pub(super) const SPARE_BYTES: u32 = 8 << 20;
/// The disk is short if it has no room for this many more spare files.
const MIN_FREE_SPARES: u64 = 4;
/// The free space is checked after this many commits, and sooner after large ones.
const COMMITS_PER_CHECK: u64 = 64;
/// The reserve takes at most an eighth of the disk.
const RESERVE_DISK_DIVISOR: u64 = 8;
/// The history takes at most a 16th of a disk that has room.
const HISTORY_DISK_DIVISOR: u64 = 16;
/// On a full disk, the history is limited to an eighth of the reserve.
const HISTORY_RESERVE_DIVISOR: u64 = 8;
/// While the reserve is running out, garbage collection passes the whole log this often for each reserve's worth of
/// commits.
const PASSES_PER_RESERVE: u64 = 8;
/// On a full disk, one frame holds the live entries of at most a 32nd of a spare file's size.
const SCAN_SPARE_DIVISOR: usize = 32;
/// The number of files that hold no new data, because they are partly used or about to be freed.
const UNUSABLE_FILES: u64 = 3;

/// The spare files of a log. The default holds nothing, and never finds the disk short.
#[derive(Debug, Default)]
pub(super) struct DiskReserve {
    /// The total size of the spare files while the disk has room.
    target: u64,
    spare_size: u32,
    disk_size: u64,
    /// The sizes of the spare files, by number.
    spares: BTreeMap<u32, u32>,
    is_short: bool,
    /// The free space at the last check, less one file's worth, which is left to others. A kubelet releases that much on a
    /// full disk, so that containers can restart.
    usable_free: u64,
    commits_until_check: u64,
}

impl DiskReserve {
    /// Finds the existing spare files. Later commits create the missing ones, so that a start needs neither time nor space.
    pub(super) fn open(disk: &SegmentDir, bytes: u64, spare_size: u32) -> io::Result<Self> {
        let disk_size = disk.space()?.total;
        let target = bytes.min(disk_size / RESERVE_DISK_DIVISOR);
        if target < MIN_FREE_SPARES * u64::from(spare_size) {
            tracing::debug!(disk_size, "the disk is too small for the store to reserve space");
            return Ok(Self { disk_size, ..Self::default() });
        }

        let mut spares = disk.spares()?;
        for (spare, _) in spares.extract_if(.., |_, size| *size < spare_size) {
            disk.remove_spare(spare)?;
        }
        Ok(Self { target, spare_size, disk_size, spares, ..Self::default() })
    }

    pub(super) fn target(&self) -> u64 {
        self.target
    }

    pub(super) fn is_short(&self) -> bool {
        self.is_short
    }

    /// Whether the disk is short and a quarter of the reserve is in use. The rest must hold the live entries of the
    /// largest segment.
    fn is_running_out(&self) -> bool {
        self.is_short && self.bytes() + self.usable_free < self.target / 4 * 3
    }

    /// Whether the reserve is running out and the log has garbage to refill it from. A reserve that was never complete
    /// stays low however much is copied.
    pub(super) fn needs_cleaning(&self, garbage_bytes: impl FnOnce() -> u64) -> bool {
        self.is_running_out() && garbage_bytes() > u64::from(self.spare_size) / 4
    }

    /// Returns the bytes to scan for each byte committed, so that garbage collection passes the whole log before the reserve
    /// has run out. Only the oldest segment can be freed, and the garbage may all be in the newest.
    pub(super) fn scan_ratio(&self, log_bytes: impl FnOnce() -> u64) -> usize {
        if !self.is_running_out() {
            return SCAN_RATIO;
        }
        usize::try_from(log_bytes() * PASSES_PER_RESERVE / self.target).unwrap_or(usize::MAX).max(SCAN_RATIO)
    }

    /// Returns how much garbage collection may scan for one frame, so that the frame fits in a spare file.
    pub(super) fn max_scan_bytes(&self) -> usize {
        if self.is_short { self.spare_size as usize / SCAN_SPARE_DIVISOR } else { usize::MAX }
    }

    /// Returns what fits on the disk. `log_bytes` gives the size of all segments.
    pub(super) fn room(&self, log_bytes: impl FnOnce() -> u64) -> DiskRoom {
        // The default reserve has never measured the disk.
        if self.disk_size == 0 {
            return DiskRoom::UNLIMITED;
        }
        if !self.is_short {
            return DiskRoom { history_bytes: self.disk_size / HISTORY_DISK_DIVISOR, ..DiskRoom::UNLIMITED };
        }

        let log_and_free = log_bytes() + self.usable_free;
        let unusable = UNUSABLE_FILES * u64::from(self.spare_size);
        let writable = (log_and_free + self.bytes()).saturating_sub(unusable);
        // A third of that is garbage and the unused ends of segments.
        let usable = writable / 3 * 2;
        // A small log that grows into free space has smaller files, and so loses less than `unusable`.
        let usable = usable.max(log_and_free / 3);

        // At least half is left for the current keys and values.
        let history_bytes = (self.target / HISTORY_RESERVE_DIVISOR).min(usable / 2);
        DiskRoom { live_bytes: usable - history_bytes, history_bytes }
    }

    /// Checks the free space periodically, after a commit of `written` bytes, and adds or removes one spare file.
    pub(super) fn maintain(&mut self, disk: &SegmentDir, written: usize) {
        if self.target == 0 {
            return;
        }
        // A commit counts for more the larger it is, so that a check is due after one spare file's worth of data.
        let weight = 1 + written as u64 * COMMITS_PER_CHECK / u64::from(self.spare_size);
        self.commits_until_check = self.commits_until_check.saturating_sub(weight);
        if self.commits_until_check > 0 {
            return;
        }

        self.commits_until_check = COMMITS_PER_CHECK;
        if let Err(error) = self.adjust(disk) {
            tracing::debug!(%error, "failed to reserve disk space for the store");
        }
    }

    fn adjust(&mut self, disk: &SegmentDir) -> io::Result<()> {
        let spare_size = u64::from(self.spare_size);
        let space = disk.space()?;
        self.set_free(space.free);
        // Spare files never take the last space that others can use.
        if space.unprivileged / spare_size <= MIN_FREE_SPARES {
            return Ok(());
        }

        if self.bytes() + spare_size <= self.target {
            self.allocate(disk, self.spare_size)?;
            // More files may be missing, so the next commit checks again.
            self.commits_until_check = 0;
        } else if let Some((spare, size)) = self.largest()
            && self.bytes() - u64::from(size) >= self.target
        {
            self.remove(disk, spare)?;
        }
        Ok(())
    }

    /// Records the disk's free space, which decides whether it is short.
    pub(super) fn set_free(&mut self, free: u64) {
        let spare_size = u64::from(self.spare_size);
        self.usable_free = free.saturating_sub(spare_size);

        let is_short = free < MIN_FREE_SPARES * spare_size;
        if self.target == 0 || self.is_short == is_short {
            return;
        }
        self.is_short = is_short;
        if is_short {
            tracing::warn!(
                "the disk is full: the store goes on in its reserved space, with less history and a lower quota"
            );
        } else {
            tracing::info!("the store's disk has room again");
        }
    }

    /// Keeps an obsolete segment as a spare file if the disk is short, and returns whether it did.
    pub(super) fn keep(&mut self, disk: &SegmentDir, segment: u32, size: u32) -> bool {
        if !self.is_short || size < self.spare_size {
            return false;
        }
        let spare = self.next_number();
        if let Err(error) = disk.segment_to_spare(segment, spare) {
            tracing::debug!(%error, segment, "failed to keep an obsolete log segment as a spare file");
            return false;
        }
        self.spares.insert(spare, size);
        true
    }

    /// Makes `segment` from the smallest spare file of at least `size` bytes, and returns its file and capacity.
    pub(super) fn take(
        &mut self,
        disk: &SegmentDir,
        segment: u32,
        size: u32,
    ) -> io::Result<Option<(File, u32)>> {
        self.forget_deleted(disk);
        let fitting = self.spares.iter().filter(|(_, found)| **found >= size);
        let Some((&spare, &size)) = fitting.min_by_key(|(_, size)| **size) else { return Ok(None) };

        let file = disk.spare_to_segment(spare, size, segment)?;
        self.spares.remove(&spare);
        Ok(Some((file, size)))
    }

    /// Replaces spare files with one of `size` bytes, unless there is one. Another writer may be quicker to take the
    /// space, so this is the last resort for an unusually large batch.
    pub(super) fn merge(&mut self, disk: &SegmentDir, size: u32) -> io::Result<()> {
        if self.bytes() < u64::from(size) || self.largest().is_none_or(|(_, largest)| largest >= size) {
            return Ok(());
        }

        let mut freed = 0;
        while freed < u64::from(size)
            && let Some((spare, spare_size)) = self.largest()
        {
            self.remove(disk, spare)?;
            freed += u64::from(spare_size);
        }
        // A journaling file system reuses the blocks only after a sync.
        disk.sync_dir()?;

        self.allocate(disk, u32::try_from(freed).unwrap_or(size))
    }

    /// Adds a spare file.
    fn allocate(&mut self, disk: &SegmentDir, size: u32) -> io::Result<()> {
        let spare = self.next_number();
        if let Err(error) = disk.allocate_spare(spare, size) {
            // Free what was allocated. If that fails too, the next start removes the short file.
            let _ = disk.remove_spare(spare);
            return Err(error);
        }
        self.spares.insert(spare, size);
        Ok(())
    }

    /// Erases the old entries that remain in spare files.
    pub(super) fn wipe(&mut self, disk: &SegmentDir) -> io::Result<()> {
        self.forget_deleted(disk);
        // A file must not get a segment's name back in a crash, once it has lost its header.
        disk.sync_dir()?;

        for (spare, size) in self.spares.clone() {
            if self.is_short {
                disk.wipe_spare(spare, size)?;
            } else {
                self.remove(disk, spare)?;
            }
        }
        self.commits_until_check = 0;
        Ok(())
    }

    /// Forgets the spare files that were deleted to free space.
    fn forget_deleted(&mut self, disk: &SegmentDir) {
        self.spares.retain(|spare, _| disk.has_spare(*spare));
    }

    fn remove(&mut self, disk: &SegmentDir, spare: u32) -> io::Result<()> {
        self.spares.remove(&spare);
        disk.remove_spare(spare)
    }

    fn bytes(&self) -> u64 {
        self.spares.values().copied().map(u64::from).sum()
    }

    fn largest(&self) -> Option<(u32, u32)> {
        self.spares.iter().map(|(spare, size)| (*spare, *size)).max_by_key(|(_, size)| *size)
    }

    fn next_number(&self) -> u32 {
        (0..).find(|number| !self.spares.contains_key(number)).unwrap_or_default()
    }
}
