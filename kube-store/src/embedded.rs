//! The embedded store, which persists to the local disk.

use std::io::ErrorKind;
use std::path::Path;

use async_trait::async_trait;
use tokio::time::Instant;

use crate::driver::MvccDriver;
use crate::engine::{Engine, LogEngine};
use crate::mvcc::MvccState;
use crate::{
    Config, Error, LeaseRequest, LeaseResponse, RangeRequest, RangeResponse, Result, Revision, Store,
    StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};

/// A durable store in a local directory. An acknowledged write has been synced to disk. All keys and the retained
/// history are also held in memory, so reads do no disk I/O.
///
/// Writes wait for a background thread, which tokio's paused clock does not know about: simulations should use
/// [`MemoryStore`](crate::MemoryStore).
///
/// Dropping the store blocks until the batch being written is done; after that the directory can be opened again.
#[derive(Debug)]
pub struct EmbeddedStore(MvccDriver);

impl EmbeddedStore {
    /// Opens or creates the store in `dir`, and locks the directory against other processes. Call it within a tokio
    /// runtime. Returns [`Error::Unavailable`] if another process, or another store in this one, holds the lock.
    pub async fn open(dir: impl AsRef<Path>, config: Config) -> Result<Self> {
        Self::open_with(dir.as_ref(), LogEngine::open, config).await
    }

    /// Opens or creates a store in `dir` with the RocksDB engine. RocksDB and the default engine cannot read
    /// each other's directories.
    ///
    /// Requires the `rocksdb` feature.
    #[cfg(feature = "rocksdb")]
    pub async fn open_rocksdb(dir: impl AsRef<Path>, config: Config) -> Result<Self> {
        Self::open_with(dir.as_ref(), crate::engine::RocksDbEngine::open, config).await
    }

    /// Restores a snapshot from etcd or this crate's server into `dir`, which must not contain a store. Returns the
    /// revision.
    ///
    /// Requires the `server` feature.
    #[cfg(feature = "server")]
    pub async fn restore(
        dir: impl AsRef<Path>,
        snapshot: impl AsRef<Path>,
        check: crate::SnapshotCheck,
    ) -> Result<Revision> {
        Self::restore_with(dir.as_ref(), LogEngine::open, snapshot.as_ref(), check).await
    }

    /// Restores a snapshot from etcd or this crate's server into `dir` with the RocksDB engine. `dir` must not contain
    /// a store. Returns the revision.
    ///
    /// Requires the `server` and `rocksdb` features.
    #[cfg(all(feature = "server", feature = "rocksdb"))]
    pub async fn restore_rocksdb(
        dir: impl AsRef<Path>,
        snapshot: impl AsRef<Path>,
        check: crate::SnapshotCheck,
    ) -> Result<Revision> {
        Self::restore_with(dir.as_ref(), crate::engine::RocksDbEngine::open, snapshot.as_ref(), check).await
    }

    #[cfg(feature = "server")]
    async fn restore_with<E: Engine>(
        dir: &Path,
        open: fn(&Path) -> std::io::Result<E>,
        snapshot: &Path,
        check: crate::SnapshotCheck,
    ) -> Result<Revision> {
        let dir = dir.to_owned();
        let snapshot = snapshot.to_owned();
        crate::blocking::run(move || {
            std::fs::create_dir_all(&dir).map_err(Error::storage)?;
            let mut engine = open(&dir).map_err(Error::storage)?;
            crate::etcd::server::restore(&snapshot, check, &mut engine)
        })
        .await?
    }

    async fn open_with<E: Engine>(
        dir: &Path,
        open: fn(&Path) -> std::io::Result<E>,
        config: Config,
    ) -> Result<Self> {
        let dir = dir.to_owned();
        let opened = crate::blocking::run(move || {
            std::fs::create_dir_all(&dir)?;
            open(&dir)
        });
        let engine = opened.await?.map_err(|error| match error.kind() {
            ErrorKind::ResourceBusy => Error::Unavailable { reason: error.to_string() },
            _ => Error::storage(error),
        })?;
        Self::with_engine(engine, config).await
    }

    /// Opens the store persisted in `engine`.
    pub async fn with_engine(engine: impl Engine, config: Config) -> Result<Self> {
        config.validate()?;
        let now = Instant::now();
        let loaded = crate::blocking::run(move || MvccState::load(&engine, now).map(|state| (state, engine)));
        let (state, engine) = loaded.await??;

        let driver = MvccDriver::start_durable(state, config, Box::new(engine))?;
        // Loading may queue changes: the format marker of a new store, or the rest of an interrupted compaction.
        driver.flush().await?;
        Ok(Self(driver))
    }
}

crate::driver::delegate!(EmbeddedStore);

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;
    use crate::StoreExt;

    #[tokio::test]
    async fn raised_revision_is_durable_and_keeps_write_in_flight() {
        let dir = tempfile::tempdir().unwrap();
        let open = async || EmbeddedStore::open(dir.path(), Config::default()).await.unwrap();
        let store = open().await;
        store.put("deleted", "1").await.unwrap();
        store.delete("deleted").await.unwrap();
        let mut watch = store.watch(WatchRequest::prefix("idle")).await.unwrap();

        let raise = store.maintenance().unwrap().raise_revision(1000);
        let (written, raised) = tokio::join!(store.put("kept", "1"), raise);
        raised.unwrap();
        assert_eq!(written.unwrap(), 4);
        assert!(matches!(watch.next().now_or_never(), Some(Some(Err(Error::Compacted { compacted: 1000 })))));
        drop(store);

        assert_eq!(open().await.put("later", "1").await.unwrap(), 1001);
        let kvs = open().await.list("").await.unwrap().kvs;
        assert_eq!(Vec::from_iter(kvs.into_iter().map(|kv| kv.key)), ["kept", "later"]);
    }
}
