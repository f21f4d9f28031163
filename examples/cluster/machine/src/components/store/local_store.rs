//! Accesses this machine's store through its Unix socket, which exists both in-process and as a static pod,
//! and needs no valid certificate.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
#[cfg(feature = "rocksdb")]
use kube_cluster_programs::corruption;
use kube_cluster_programs::etcdctl::EndpointClient;
use kube_store::engine::{Engine, LogEngine};
use kube_store::internal::Format;
use kube_store::{EtcdConfig, snapshot};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::state::membership::ControlPlaneMembership;
use crate::state::store::{exists, open};

/// The request timeout. Longer than a Raft leader election.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for slow operations. A large store writes its whole snapshot to disk before it sends the first
/// chunk.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// An open handle to the store socket's directory. Connecting through the handle avoids the length limit on
/// socket paths, which a data directory's path may exceed.
pub(crate) struct StoreSocket(File);

impl StoreSocket {
    pub(crate) fn open(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join("etcd");
        Ok(Self(File::open(&path).map_err(|error| format!("{}: {error}", path.display()))?))
    }

    pub(crate) async fn open_if_served(dir: &Path) -> Option<Self> {
        let socket = Self::open(dir).ok()?;
        tokio::net::UnixStream::connect(socket.url().trim_start_matches("unix://")).await.ok()?;
        Some(socket)
    }

    pub(crate) fn url(&self) -> String {
        format!("unix:///proc/self/fd/{}/etcd.sock", self.0.as_raw_fd())
    }
}

/// Calls a method of the etcd API, such as `kv/range`, with a request in its JSON form.
pub(crate) async fn call(dir: &Path, method: &str, request: Value) -> Result<Value, Failure> {
    call_with_timeout(TIMEOUT, dir, method, request).await
}

async fn call_with_timeout(
    limit: Duration,
    dir: &Path,
    method: &str,
    request: Value,
) -> Result<Value, Failure> {
    let socket = StoreSocket::open(dir)?;
    timeout(limit, EndpointClient::new(&socket.url(), None)?.call(method, &request))
        .await
        .map_err(|_| "request timed out")?
}

/// Compacts up to `revision`. Succeeds if that revision is already compacted.
async fn compact(dir: &Path, revision: &Value) -> Result<(), Failure> {
    match call_with_timeout(SNAPSHOT_TIMEOUT, dir, "kv/compaction", json!({"revision": revision})).await {
        Ok(_) => Ok(()),
        // The etcd API identifies this error by its text.
        Err(error) if error.to_string().contains("has been compacted") => Ok(()),
        Err(error) => Err(error),
    }
}

/// Erases all overwritten and deleted values from this machine's store files.
pub(crate) async fn erase_history(dir: &Path) -> Result<(), Failure> {
    /// A zero byte in base64. Only the revision of the response matters, so the key need not exist.
    const ANY_KEY: &str = "AA==";

    // Use a read rather than a status request, because a read makes the member catch up first.
    let read = call(dir, "kv/range", json!({"key": ANY_KEY, "count_only": true})).await?;
    compact(dir, &read["header"]["revision"]).await?;

    // Defragment twice, because the first request may only finish a defragmentation that began before the
    // compaction.
    for _ in 0..2 {
        call_with_timeout(SNAPSHOT_TIMEOUT, dir, "maintenance/defragment", json!({})).await?;
    }
    Ok(())
}

pub(crate) async fn has_quorum(dir: &Path) -> bool {
    call(dir, "cluster/member/list", json!({"linearizable": true})).await.is_ok()
}

/// Saves a snapshot of the store, whether or not it is running. It has no history, which a restore would discard.
pub(crate) async fn save(dir: &Path, file: File) -> Result<(), Failure> {
    if let Some(socket) = StoreSocket::open_if_served(dir).await {
        if let Some(engine) = read_member_without_quorum(dir).await {
            snapshot::save(engine, file, snapshot::History::Omitted).await?;
            return Ok(());
        }

        let server = EtcdConfig::new([socket.url()]);
        let saved = snapshot::download_without_history(&server, file, SNAPSHOT_TIMEOUT).await;
        return saved.map_err(|error| format!("failed to save the etcd snapshot: {error}").into());
    }

    if !exists(dir) {
        return Err(format!("{} has no store: is this a control plane node?", dir.display()).into());
    }

    // A store without files of the embedded engine can only be RocksDB's.
    if Format::found_in(&dir.join("store"))?.is_empty() {
        return save_rocksdb(dir, file).await;
    }

    let engine = open(dir).await?;
    snapshot::save(engine, file, snapshot::History::Omitted).await?;
    Ok(())
}

#[cfg(feature = "rocksdb")]
async fn save_rocksdb(dir: &Path, file: File) -> Result<(), Failure> {
    let path = dir.join("rocksdb");
    let explain = |error: Failure| corruption::explain(error, &path, corruption::RESTORE);

    let engine = kube_store::engine::RocksDbEngine::open(&path).map_err(|error| explain(error.into()))?;
    snapshot::save(engine, file, snapshot::History::Omitted).await.map_err(|error| explain(error.into()))?;
    Ok(())
}

#[cfg(not(feature = "rocksdb"))]
async fn save_rocksdb(_: &Path, _: File) -> Result<(), Failure> {
    Err("the store is damaged, or of RocksDB, which this build lacks".into())
}

/// Reads the files of a running member that has no quorum. Such a member cannot learn that its last log entries were
/// acknowledged, so its own snapshot would lack them.
async fn read_member_without_quorum(dir: &Path) -> Option<impl Engine + use<>> {
    let is_member = matches!(ControlPlaneMembership::read(dir), Ok(Some(_)));
    if !is_member || has_quorum(dir).await {
        return None;
    }

    let path = dir.join("store");
    match tokio::task::spawn_blocking(move || LogEngine::open_read_only(&path)).await.ok()? {
        Ok(engine) => Some(engine),
        Err(error) => {
            tracing::warn!(%error, "failed to read the Raft log; the backup may lack the last writes");
            None
        }
    }
}
