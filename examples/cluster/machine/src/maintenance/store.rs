//! This machine's store, by the Unix socket that it has in one process and as a static pod alike. That needs no valid certificate.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::etcdctl::Server;
use kube_store::engine::{Format, LogEngine};
use kube_store::{Store, snapshot};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::state::State;

/// Longer than an election.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A large store is written out before its first piece comes.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// The socket's folder, held open: the path of a socket must be shorter than that of a data directory may be.
pub(crate) struct Socket(File);

impl Socket {
    pub(crate) fn of(dir: &Path) -> Result<Self, Failure> {
        let folder = dir.join("etcd");
        Ok(Self(File::open(&folder).map_err(|error| format!("{}: {error}", folder.display()))?))
    }

    pub(crate) fn url(&self) -> String {
        format!("unix:///proc/self/fd/{}/etcd.sock", self.0.as_raw_fd())
    }
}

pub(crate) async fn call(dir: &Path, method: &str, request: Value) -> Result<Value, Failure> {
    call_within(TIMEOUT, dir, method, request).await
}

async fn call_within(limit: Duration, dir: &Path, method: &str, request: Value) -> Result<Value, Failure> {
    let socket = Socket::of(dir)?;
    timeout(limit, Server::new(&socket.url(), None)?.call(method, &request))
        .await
        .map_err(|_| "request timed out")?
}

/// Compacts up to `revision`. A revision that is already compacted is no error.
pub(super) async fn compact(dir: &Path, revision: &Value) -> Result<(), Failure> {
    match call_within(SNAPSHOT_TIMEOUT, dir, "kv/compaction", json!({"revision": revision})).await {
        Err(error) if !error.to_string().contains("has been compacted") => Err(error),
        _ => Ok(()),
    }
}

/// Removes every overwritten and deleted value from this machine's files.
pub(crate) async fn erase_history(dir: &Path) -> Result<(), Failure> {
    // A read, unlike a status, makes a member catch up first.
    let read = call(dir, "kv/range", json!({"key": "AA==", "count_only": true})).await?;
    compact(dir, &read["header"]["revision"]).await?;
    // The first may only finish a defragmentation that began before the compaction.
    for _ in 0..2 {
        call_within(SNAPSHOT_TIMEOUT, dir, "maintenance/defragment", json!({})).await?;
    }
    Ok(())
}

/// The object at `GROUP/PLURAL/[NAMESPACE/]NAME` of a store that no API server has opened; null if it is missing or encrypted.
pub(crate) async fn peek(store: &dyn Store, path: &str) -> Result<Value, Failure> {
    let found = kube_api::peek(store, format!("/registry/{path}")).await?;
    Ok(found.and_then(|found| serde_json::from_slice(&found).ok()).unwrap_or_default())
}

pub(crate) async fn has_quorum(dir: &Path) -> bool {
    call(dir, "cluster/member/list", json!({"linearizable": true})).await.is_ok()
}

/// Whether the data directory has files of an engine.
pub(crate) fn exists(dir: &Path) -> bool {
    let mut files = dir.join("store").read_dir().into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|ending| ending == "log"))
        || dir.join("rocksdb/CURRENT").exists()
}

/// Saves a snapshot of the store, whether it runs or not.
pub(super) async fn save(dir: &Path, file: File) -> Result<(), Failure> {
    let runs = async |socket: &Socket| {
        tokio::net::UnixStream::connect(socket.url().trim_start_matches("unix://")).await.is_ok()
    };
    if let Ok(socket) = Socket::of(dir)
        && runs(&socket).await
    {
        let saved = Server::new(&socket.url(), None)?.snapshot(file.into(), SNAPSHOT_TIMEOUT).await;
        return saved.map_err(|error| format!("failed to save the etcd snapshot: {error}").into());
    }
    if !exists(dir) {
        return Err(format!("{} has no store: is this a control plane node?", dir.display()).into());
    }
    let folder = dir.join("store");
    match Format::found_in(&folder)?.is_empty() {
        #[cfg(feature = "rocksdb")]
        true => snapshot::save(kube_store::engine::RocksDbEngine::open(&dir.join("rocksdb"))?, file).await?,
        #[cfg(not(feature = "rocksdb"))]
        true => return Err("the store is damaged, or of RocksDB, which this build lacks".into()),
        false => snapshot::save(open(dir).await?, file).await?,
    };
    Ok(())
}

/// Refuses a directory whose cluster keeps its objects elsewhere, since what it has of a store is stale.
pub(crate) fn refuse_external(dir: &Path) -> Result<(), Failure> {
    match State::read(dir)?.external_store {
        true => {
            Err("this cluster's objects are in an external etcd: back that up with etcdctl, and copy pki/"
                .into())
        }
        false => Ok(()),
    }
}

/// The engine of a store that does not run.
pub(crate) async fn open(dir: &Path) -> Result<LogEngine, Failure> {
    let folder = dir.join("store");
    let open = move || LogEngine::open(&folder).map_err(|error| format!("{}: {error}", folder.display()));
    Ok(tokio::task::spawn_blocking(open).await??)
}
