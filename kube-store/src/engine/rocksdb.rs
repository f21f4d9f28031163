//! The RocksDB storage engine.

use std::io;
use std::path::Path;

use rocksdb::{
    BlockBasedOptions, Cache, DB, ErrorKind, IteratorMode, Options, ReadOptions, WriteBatch, WriteOptions,
};

use super::{Batch, Engine, Format, ScanCallback};

/// The block cache and memtable only smooth RocksDB's compaction, because the store already holds all values
/// in memory.
const CACHE_BYTES: usize = 8 << 20;
const MEMTABLE_BYTES: usize = 8 << 20;
/// The maximum number of open files. RocksDB reopens the others on demand.
const MAX_OPEN_FILES: i32 = 256;

/// A RocksDB database in a directory, which it locks against other processes. Building it takes a C++ compiler, libclang and some minutes.
///
/// Requires the `rocksdb` feature.
pub struct RocksDbEngine {
    database: DB,
    write_options: WriteOptions,
}

impl RocksDbEngine {
    /// Opens or creates the database. Blocks.
    ///
    /// # Errors
    /// [`ResourceBusy`](io::ErrorKind::ResourceBusy) if another process holds the lock;
    /// [`InvalidData`](io::ErrorKind::InvalidData) if the directory holds another engine's files or has lost its
    /// write-ahead log; otherwise the underlying I/O error.
    pub fn open(dir: &Path) -> io::Result<Self> {
        Format::RocksDb.check(dir)?;
        check_write_ahead_log(dir)?;

        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_write_buffer_size(MEMTABLE_BYTES);
        options.set_max_open_files(MAX_OPEN_FILES);
        options.set_keep_log_file_num(2);
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
        options.set_block_based_table_factory(&table);
        let mut write_options = WriteOptions::default();
        write_options.set_sync(true);
        Ok(Self { database: DB::open(&options, dir).map_err(to_io_error)?, write_options })
    }
}

impl Engine for RocksDbEngine {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        let mut options = ReadOptions::default();
        options.set_iterate_range(rocksdb::PrefixRange(prefix));
        options.set_readahead_size(2 << 20);
        for entry in self.database.iterator_opt(IteratorMode::Start, options) {
            let (key, value) = entry.map_err(to_io_error)?;
            visit(&key, &value)?;
        }
        Ok(())
    }

    fn commit(&mut self, batch: &Batch) -> io::Result<()> {
        let mut write = WriteBatch::default();
        for (key, value) in batch.iter() {
            match value {
                Some(value) => write.put(key, value),
                None => write.delete(key),
            }
        }
        self.database.write_opt(write, &self.write_options).map_err(to_io_error)
    }

    fn defragment(&mut self) -> io::Result<bool> {
        self.database.flush().map_err(to_io_error)?;
        self.database.compact_range::<&[u8], &[u8]>(None, None);
        Ok(false)
    }

    fn disk_bytes(&self) -> u64 {
        let size = |property| self.database.property_int_value(property).ok().flatten().unwrap_or(0);
        size("rocksdb.total-sst-files-size") + size("rocksdb.cur-size-all-mem-tables")
    }
}

impl std::fmt::Debug for RocksDbEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksDbEngine").field("path", &self.database.path()).finish()
    }
}

/// Refuses a database without a write-ahead log, which RocksDB would open without the newest writes. It writes its
/// options file after the first log, and always keeps a log from then on.
fn check_write_ahead_log(dir: &Path) -> io::Result<()> {
    // A directory that cannot be read is reported when the database opens.
    let Ok(entries) = dir.read_dir() else { return Ok(()) };
    let names: Vec<_> = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();

    let was_opened = names.iter().any(|name| name.starts_with("OPTIONS-"));
    let has_log = names.iter().any(|name| name.ends_with(".log"));
    if was_opened && !has_log {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "its write-ahead log (*.log) is missing"));
    }
    Ok(())
}

fn to_io_error(error: rocksdb::Error) -> io::Error {
    let kind = match error.kind() {
        // RocksDB reports a held lock as an I/O error that names the `LOCK` file.
        ErrorKind::IOError if error.as_ref().contains("LOCK") => io::ErrorKind::ResourceBusy,
        ErrorKind::IOError if error.as_ref().contains("No space left") => io::ErrorKind::StorageFull,
        ErrorKind::Corruption => io::ErrorKind::InvalidData,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}
