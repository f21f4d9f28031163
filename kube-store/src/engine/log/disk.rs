//! File operations on log segments. They all go through this module so that tests can inject a failure at any step.

mod spare_files;

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

/// The size of a segment's header, which precedes the first frame.
pub(super) const SEGMENT_HEADER_LEN: u32 = 64;
pub(crate) const MAGIC: &[u8; 16] = b"kube-store log 1";

// The fields of a segment's header.
const MAGIC_FIELD: Range<usize> = 0..16;
const SEGMENT_FIELD: Range<usize> = 16..20;
const CAPACITY_FIELD: Range<usize> = 20..24;
const CHECKSUM_FIELD: Range<usize> = 24..28;

/// The temporary file name of a segment that is being created.
const TEMP_FILE_NAME: &str = "next";
/// Zero-filling syncs after this many bytes, so that commits do not queue behind one large sync.
const FILL_SYNC_BYTES: u32 = 1 << 20;
/// The size of each zero-filling write. The kernel keeps the pages of one write together and walks all of
/// them for each later small write; after a 1 MiB write that costs 10 of a commit's 60 microseconds.
const FILL_WRITE_BYTES: u32 = 64 << 10;
/// The open flags for writing a segment. `O_DSYNC` syncs every write.
const SYNC_WRITE_FLAGS: OFlags = OFlags::WRONLY.union(OFlags::DSYNC);

/// A directory of log segments, locked against other processes.
#[derive(Debug, Clone)]
pub(super) struct SegmentDir {
    dir: PathBuf,
    #[cfg(test)]
    pub(super) faults: super::faults::FaultInjector,
}

/// The lock on a [`SegmentDir`]. Closing its file would not release it while a forked child has not yet called `exec`.
#[derive(Debug)]
pub(super) struct DirLock(pub(super) File);

impl Drop for DirLock {
    fn drop(&mut self) {
        let _closed_anyway = self.0.unlock();
    }
}

impl SegmentDir {
    /// Locks `dir` until the returned lock is dropped.
    pub(super) fn lock(dir: &Path) -> io::Result<(Self, DirLock)> {
        let lock = File::options().create(true).truncate(false).write(true).open(dir.join("lock"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(std::fs::TryLockError::WouldBlock) => {
                let message = "another process uses the data directory";
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, message));
            }
            Err(std::fs::TryLockError::Error(error)) => return Err(error),
        }
        Ok((Self::unlocked(dir), DirLock(lock)))
    }

    /// Opens `dir` without its lock, which is enough for reading.
    pub(super) fn unlocked(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            #[cfg(test)]
            faults: super::faults::FaultInjector::default(),
        }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Lists the numbers of the existing segments in ascending order.
    pub(super) fn segments(&self) -> io::Result<Vec<u32>> {
        let mut numbers = Vec::new();
        for entry in std::fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let Some(digits) = name.to_str().and_then(|name| name.strip_suffix(".log")) else { continue };
            // Another program's `1.log` parses too, but is not the name of segment 1.
            if let Ok(number) = u32::from_str_radix(digits, 16)
                && self.path(number).ends_with(&name)
            {
                numbers.push(number);
            }
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn path(&self, segment: u32) -> PathBuf {
        self.dir.join(format!("{segment:08x}.log"))
    }

    /// Opens a segment for reading and returns its file and capacity. Fails if the header is invalid or the
    /// file is truncated.
    pub(super) fn open(&self, segment: u32) -> io::Result<(File, u32)> {
        let file = File::open(self.path(segment))?;
        let mut header = [0; SEGMENT_HEADER_LEN as usize];
        let capacity = match file.read_exact_at(&mut header, 0) {
            Ok(()) => read_header(segment, &header),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
            Err(error) => return Err(error),
        };
        let capacity = capacity.ok_or_else(|| corrupt(format!("{segment:08x}.log has no valid header")))?;
        if file.metadata()?.len() != u64::from(capacity) {
            return Err(corrupt(format!("{segment:08x}.log is truncated")));
        }
        Ok((file, capacity))
    }

    /// Opens a segment for synchronous writes.
    pub(super) fn open_for_write(&self, segment: u32) -> io::Result<File> {
        open(&self.path(segment), SYNC_WRITE_FLAGS)
    }

    /// Creates a segment of `capacity` bytes, reusing the file of an obsolete segment of the same size. The
    /// file is complete and synced before it gets its final name. Its space is written in advance, because a
    /// write that allocates blocks takes twice as long to sync.
    pub(super) fn create(&self, segment: u32, capacity: u32, retired: Option<u32>) -> io::Result<File> {
        let temp_path = self.dir.join(TEMP_FILE_NAME);
        let result = self.create_via_temp_file(&temp_path, segment, capacity, retired);
        if result.is_err() && self.fail_point().is_ok() {
            // Remove the incomplete segment file to free its disk space.
            let _ = std::fs::remove_file(temp_path);
        }
        result
    }

    /// Fails if another program's file has the temporary name that [`create`](Self::create) overwrites.
    pub(super) fn check_temp_file(&self) -> io::Result<()> {
        let file = match File::open(self.dir.join(TEMP_FILE_NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        let mut start = Vec::new();
        file.take(MAGIC.len() as u64).read_to_end(&mut start)?;

        // An interrupted creation leaves zeros, and possibly a part of the header.
        if start.iter().zip(MAGIC).all(|(byte, magic)| byte == magic || *byte == 0) {
            return Ok(());
        }
        let message = format!(
            "the file `{TEMP_FILE_NAME}` is not this store's: move it away, or use another directory"
        );
        Err(io::Error::new(io::ErrorKind::AlreadyExists, message))
    }

    fn create_via_temp_file(
        &self,
        temp_path: &Path,
        segment: u32,
        capacity: u32,
        retired: Option<u32>,
    ) -> io::Result<File> {
        let mut recycled = None;
        if let Some(old) = retired {
            if self.open(old).is_ok_and(|(_, size)| size == capacity) {
                recycled = Some(old);
            } else {
                self.remove(old)?;
            }
        }

        let file = match recycled {
            Some(old) => {
                self.fail_point()?;
                std::fs::rename(self.path(old), temp_path)?;
                // The file must not get its old name back in a crash, once it has the new header.
                self.sync_dir()?;
                open(temp_path, SYNC_WRITE_FLAGS)?
            }
            None => {
                #[cfg(test)]
                self.faults.check_free_space()?;
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC;
                self.zero_fill(&open(temp_path, flags)?, capacity)?;
                open(temp_path, SYNC_WRITE_FLAGS)?
            }
        };

        self.write(&file, &write_header(segment, capacity), 0)?;
        self.fail_point()?;
        file.sync_all()?;
        self.fail_point()?;
        std::fs::rename(temp_path, self.path(segment))?;
        self.sync_dir()?;
        Ok(file)
    }

    /// Zero-fills and syncs a file that was opened without `O_DSYNC`.
    fn zero_fill(&self, file: &File, capacity: u32) -> io::Result<()> {
        let zeros = vec![0; FILL_WRITE_BYTES.min(capacity) as usize];
        let mut at = 0;
        while at < capacity {
            let length = FILL_WRITE_BYTES.min(capacity - at);
            self.write(file, zeros.get(..length as usize).unwrap_or_default(), at)?;
            at += length;
            if at.is_multiple_of(FILL_SYNC_BYTES) || at == capacity {
                self.fail_point()?;
                file.sync_data()?;
            }
        }
        Ok(())
    }

    /// Writes `bytes` at `offset`. For a segment opened with `O_DSYNC`, they are durable on return.
    pub(super) fn write(&self, file: &File, bytes: &[u8], offset: u32) -> io::Result<()> {
        #[cfg(test)]
        let bytes = match self.faults.torn_length(bytes.len()) {
            Some(length) => {
                file.write_all_at(&bytes[..length], offset.into())?;
                return Err(self.faults.error());
            }
            None => bytes,
        };
        file.write_all_at(bytes, offset.into())
    }

    /// Durably overwrites the start of a file, which is created if it is missing.
    pub(super) fn overwrite(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let file = open(&self.dir.join(name), SYNC_WRITE_FLAGS | OFlags::CREATE)?;
        if file.metadata()?.len() == 0 {
            self.sync_dir()?;
        }
        self.write(&file, bytes, 0)
    }

    /// Removes a segment without syncing the directory. If the file reappears after a crash, it is obsolete
    /// and removed again.
    pub(super) fn remove(&self, segment: u32) -> io::Result<()> {
        self.fail_point()?;
        std::fs::remove_file(self.path(segment))
    }

    /// Syncs the directory to make file names durable.
    pub(super) fn sync_dir(&self) -> io::Result<()> {
        self.fail_point()?;
        File::open(&self.dir)?.sync_all()
    }

    /// A point at which tests can inject a failure or simulate a crash.
    fn fail_point(&self) -> io::Result<()> {
        #[cfg(test)]
        if self.faults.torn_length(0).is_some() {
            return Err(self.faults.error());
        }
        Ok(())
    }
}

/// Opens a log file with `O_CLOEXEC`, creating it with mode 0640 if `flags` ask for that.
fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let mode = Mode::RUSR | Mode::WUSR | Mode::RGRP;
    Ok(rustix::fs::open(path, flags | OFlags::CLOEXEC, mode)?.into())
}

/// Encodes a segment header: magic, segment number, capacity and their CRC-32, padded with zeros.
fn write_header(segment: u32, capacity: u32) -> [u8; SEGMENT_HEADER_LEN as usize] {
    let mut header = [0; SEGMENT_HEADER_LEN as usize];
    header[MAGIC_FIELD].copy_from_slice(MAGIC);
    header[SEGMENT_FIELD].copy_from_slice(&segment.to_be_bytes());
    header[CAPACITY_FIELD].copy_from_slice(&capacity.to_be_bytes());
    let sum = crc32fast::hash(&header[..CHECKSUM_FIELD.start]);
    header[CHECKSUM_FIELD].copy_from_slice(&sum.to_be_bytes());
    header
}

/// Returns the capacity in a segment's header, or `None` if the header is invalid or another segment's.
fn read_header(segment: u32, header: &[u8; SEGMENT_HEADER_LEN as usize]) -> Option<u32> {
    let capacity = u32::from_be_bytes(*header[CAPACITY_FIELD].first_chunk()?);
    // Encoding the header again verifies the magic, the segment number and the checksum.
    if *header == write_header(segment, capacity) { Some(capacity) } else { None }
}

/// Whether the disk, or the user's quota on it, is full.
pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an operation has failed for lack of space, memory, threads or descriptors, and may succeed later.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    is_disk_full(error) || matches!(errno, Some(Errno::AGAIN | Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

pub(super) fn corrupt(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
