//! Storage engines of a durable store: an ordered map of byte strings with synced commits.
//!
//! [`LogEngine`] is the recommended engine. [`Engine`] shows how to write your own.

pub(crate) mod format;
mod log;
#[cfg(feature = "server")]
pub(crate) mod measured;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod memory;
#[cfg(feature = "rocksdb")]
mod rocksdb;

use std::fmt::Debug;
use std::io;
use std::ops::Range;

use bytes::Bytes;

pub(crate) use self::format::Format;
pub use self::log::LogEngine;
#[cfg(feature = "server")]
pub(crate) use self::measured::DiskMetrics;
#[cfg(test)]
pub(crate) use self::memory::Fault;
#[cfg(any(test, feature = "testing"))]
pub(crate) use self::memory::MemoryEngine;
#[cfg(feature = "rocksdb")]
pub use self::rocksdb::RocksDbEngine;

/// The callback of [`Engine::scan`], called with each key and value.
pub type ScanCallback<'a> = dyn FnMut(&[u8], &[u8]) -> io::Result<()> + 'a;

/// The callback of [`Engine::load`], called with each key and owned value.
pub(crate) type LoadCallback<'a> = dyn FnMut(&[u8], Bytes) -> io::Result<()> + 'a;

/// A storage engine: an ordered map of byte strings with atomic, durable batches. One thread owns it.
///
/// The store also holds all its data in memory, so an engine is written continuously but read only once, when the store
/// opens.
///
/// A custom engine implements three methods; this example keeps
/// everything in one file, which it rewrites on every commit:
/// ```
/// use std::collections::BTreeMap;
/// use std::io::{self, Write};
/// use std::{fs, path::PathBuf};
///
/// use kube_store::engine::{Batch, Engine, ScanCallback};
/// use kube_store::{Config, EmbeddedStore, StoreExt};
///
/// #[derive(Debug)]
/// struct OneFile {
///     path: PathBuf,
///     map: BTreeMap<Vec<u8>, Vec<u8>>,
/// }
///
/// impl OneFile {
///     fn open(path: PathBuf) -> io::Result<Self> {
///         let bytes = if path.exists() { fs::read(&path)? } else { Vec::new() };
///         let (mut rest, mut fields) = (&bytes[..], Vec::new());
///         while let Some((length, after)) = rest.split_first_chunk() {
///             let (field, after) = after.split_at(u32::from_be_bytes(*length) as usize);
///             fields.push(field.to_vec());
///             rest = after;
///         }
///         let map = fields.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
///         Ok(Self { path, map })
///     }
/// }
///
/// impl Engine for OneFile {
///     fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
///         let from = self.map.range(prefix.to_vec()..);
///         from.take_while(|(key, _)| key.starts_with(prefix)).try_for_each(|(key, value)| visit(key, value))
///     }
///
///     fn commit(&mut self, batch: &Batch) -> io::Result<()> {
///         for (key, value) in batch.iter() {
///             match value {
///                 Some(value) => self.map.insert(key.to_vec(), value.to_vec()),
///                 None => self.map.remove(key),
///             };
///         }
///         let new = self.path.with_extension("new");
///         let mut file = fs::File::create(&new)?;
///         for field in self.map.iter().flat_map(|(key, value)| [key, value]) {
///             file.write_all(&(field.len() as u32).to_be_bytes())?;
///             file.write_all(field)?;
///         }
///         // A commit must be atomic and durable: sync the file, rename it, and sync the directory.
///         file.sync_all()?;
///         fs::rename(&new, &self.path)?;
///         fs::File::open(self.path.parent().unwrap())?.sync_all()
///     }
///
///     fn disk_bytes(&self) -> u64 {
///         fs::metadata(&self.path).map_or(0, |file| file.len())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> kube_store::Result<()> {
/// # let dir = tempfile::tempdir().unwrap();
/// # let path = dir.path().join("store");
/// let open = || EmbeddedStore::with_engine(OneFile::open(path.clone()).unwrap(), Config::default());
/// let written = open().await?.put("color", "green").await?;
/// let found = open().await?.get("color").await?.unwrap();
/// assert_eq!((found.value.as_ref(), found.mod_revision), (b"green".as_ref(), written));
/// # Ok(())
/// # }
/// ```
#[doc(alias = "backend")]
pub trait Engine: Send + Debug + 'static {
    /// Calls `visit` in key order for every entry whose key starts with `prefix`, and stops at its first error.
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()>;

    /// Scans the entries with `prefix` like [`Engine::scan`], but yields owned values. An engine that read its values
    /// on opening hands them over here, to avoid a second read or copy; it drops them at the first commit.
    fn load(&self, prefix: &[u8], visit: &mut dyn FnMut(&[u8], Bytes) -> io::Result<()>) -> io::Result<()> {
        self.scan(prefix, &mut |key, value| visit(key, Bytes::copy_from_slice(value)))
    }

    /// Commits `batch` atomically, and returns once it is durable. After an error the batch may or may not have been
    /// committed, and the engine is not used again unless it [can recover](Engine::can_retry_commit).
    fn commit(&mut self, batch: &Batch) -> io::Result<()>;

    /// Whether a failed commit can be retried with the same batch, or one that starts with it; no other call is made in
    /// between. This lets a store recover by itself once a shortage of space, memory or descriptors ends. Default: false.
    fn can_retry_commit(&self) -> bool {
        false
    }

    /// Reclaims part of the unused disk space and returns whether there is more to do. Commits may be interleaved. The
    /// default does nothing. When the engines of this crate are done, no file holds a value deleted before. Errors are treated like those of a commit.
    fn defragment(&mut self) -> io::Result<bool> {
        Ok(false)
    }

    /// Asks the engine to hold up to `bytes` of disk space, with which it goes on once others have filled the disk. Called
    /// before the first commit. [`LogEngine`] holds at most an eighth of the disk. The default holds nothing.
    fn reserve(&mut self, bytes: u64) {
        let _ = bytes;
    }

    /// Returns how much the disk has room for. Called after every commit. The default sets no limit.
    fn room(&self) -> DiskRoom {
        DiskRoom::UNLIMITED
    }

    /// Returns the approximate size on disk, in bytes.
    fn disk_bytes(&self) -> u64;

    /// Whether the engine verifies scanned data with its own checksums. If so, the store skips its own checksum
    /// verification.
    fn verifies(&self) -> bool {
        false
    }
}

/// The amount of data with which an engine can go on committing. A store whose quota leaves out the history lowers its
/// limits to these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskRoom {
    /// The bytes of current keys and values.
    pub live_bytes: u64,
    /// The bytes of overwritten and deleted versions.
    pub history_bytes: u64,
}

impl DiskRoom {
    /// The room of a disk that sets no limit.
    pub const UNLIMITED: Self = Self { live_bytes: u64::MAX, history_bytes: u64::MAX };
}

/// Whether `engine` has an entry whose key starts with `prefix`.
pub(crate) fn has_prefix(engine: &dyn Engine, prefix: &[u8]) -> bool {
    let mut found = false;
    // The callback's error only serves to stop the scan at the first entry. A real I/O error recurs on the
    // next read.
    let _ = engine.load(prefix, &mut |_, _| {
        found = true;
        Err(io::ErrorKind::AlreadyExists.into())
    });
    found
}

/// A write batch: puts and deletes that are committed atomically, in one buffer.
#[doc(alias = "WriteBatch")]
#[derive(Debug, Default)]
pub struct Batch {
    buffer: Vec<u8>,
    entries: Vec<BatchEntry>,
}

/// The ranges of an entry's key and value in the batch's buffer.
#[derive(Debug)]
struct BatchEntry {
    key: Range<usize>,
    value: Option<Range<usize>>,
}

impl Batch {
    /// Adds a put; `value` appends the value to the buffer it is given.
    pub fn put(&mut self, key: &[u8], value: impl FnOnce(&mut Vec<u8>)) {
        let key = self.append(|buffer| buffer.extend_from_slice(key));
        let value = self.append(value);
        self.entries.push(BatchEntry { key, value: Some(value) });
    }

    /// Adds a delete of `key` to the batch.
    pub fn delete(&mut self, key: &[u8]) {
        let key = self.append(|buffer| buffer.extend_from_slice(key));
        self.entries.push(BatchEntry { key, value: None });
    }

    /// Iterates over each entry's key and new value (`None` for a delete), in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let slice = |range: &Range<usize>| self.buffer.get(range.clone()).unwrap_or_default();
        self.entries.iter().map(move |entry| (slice(&entry.key), entry.value.as_ref().map(slice)))
    }

    /// Whether the batch has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of entries in the batch.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the total size of all keys and values, in bytes.
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Removes all entries, keeping the allocation unless it has grown large.
    pub fn clear(&mut self) {
        /// The maximum buffer capacity retained for the next batch, in bytes.
        const MAX_RETAINED_BUFFER: usize = 1 << 20;
        self.entries.clear();
        self.buffer.clear();
        self.buffer.shrink_to(MAX_RETAINED_BUFFER);
    }

    fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        let start = self.buffer.len();
        write(&mut self.buffer);
        start..self.buffer.len()
    }
}
