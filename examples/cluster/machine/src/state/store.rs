//! The files of the built-in stores.

use std::io;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::corruption;
use kube_cluster_programs::data_dir::generated_names;
use kube_cluster_programs::etcd_member::MemberRemovedError;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_store::engine::LogEngine;
use kube_store::internal::Format;
use kube_store::{RangeRequest, Store};
use serde_json::Value;

use super::membership::ControlPlaneMembership;
use crate::config::store_spec::StoreSpec;
use crate::config::{self};

pub(crate) use kube_cluster_programs::etcd::{RESTORE_MARKER_KEY, refuse_unfinished_restore};

const LOG_ENGINE: EngineLayout = EngineLayout { dir_name: "store", format: Format::Log, flag: "embedded" };
const ROCKSDB_ENGINE: EngineLayout =
    EngineLayout { dir_name: "rocksdb", format: Format::RocksDb, flag: "rocksdb" };
const VERIFY_ATTEMPTS: usize = 4;

/// The place and the format of a storage engine's files.
struct EngineLayout {
    /// The engine's subdirectory of the data directory.
    dir_name: &'static str,
    format: Format,
    /// The value of `--store` that selects the engine.
    flag: &'static str,
}

pub(crate) fn refuse_removed(dir: &Path) -> Result<(), Failure> {
    let message = "this machine's etcd member was removed from the cluster: run `cluster leave --force`, then join again";
    MemberRemovedError::check(&dir.join("store")).map_err(|_| ErrorKind::Refused.because(message))
}

/// Reads the object at `GROUP/PLURAL/[NAMESPACE/]NAME` directly from a store that no API server has opened.
/// Returns null if it is missing or encrypted.
pub(crate) async fn peek(store: &dyn Store, path: &str) -> Result<Value, Failure> {
    let found = kube_api_storage::stock::peek(store, format!("/registry/{path}")).await?;
    Ok(found.and_then(|found| serde_json::from_slice(&found).ok()).unwrap_or_default())
}

/// Whether the data directory contains storage engine files.
pub(crate) fn exists(dir: &Path) -> bool {
    generated_names(dir, "store").iter().any(|name| name.ends_with(".log"))
        || dir.join("rocksdb/CURRENT").exists()
}

pub(crate) async fn is_empty(store: &dyn Store) -> Result<bool, Failure> {
    Ok(store.range(RangeRequest::default().keys_only().with_limit(1)).await?.kvs.is_empty())
}

/// Opens the storage engine of a stopped store.
pub(crate) async fn open(dir: &Path) -> Result<LogEngine, Failure> {
    let path = dir.join("store");
    let remedy = corruption_remedy(dir);
    let open = move || LogEngine::open(&path).map_err(|error| corruption::explain(error, &path, remedy));
    tokio::task::spawn_blocking(open).await?
}

/// The outcome of a [`verify`] that has found no damage.
pub(crate) enum Verification {
    Intact,
    /// Concurrent writes have disturbed each attempt.
    Changing,
}

/// Reads all files of the embedded store, which may be running. Changes nothing.
pub(crate) async fn verify(dir: &Path) -> io::Result<Verification> {
    let mut previous = None;
    for _ in 0..VERIFY_ATTEMPTS {
        let files = generated_names(dir, "store");
        let Err(error) = read_log(dir.join("store")).await else { return Ok(Verification::Intact) };

        // A concurrent write or cleanup looks like damage, but not twice at the same place in the same files.
        let finding = Some((error.to_string(), files));
        if finding == previous {
            return Err(error);
        }
        previous = finding;
    }
    Ok(Verification::Changing)
}

/// Uses a thread of its own, because a blocking task would delay the exit of a caller that has stopped waiting.
async fn read_log(path: PathBuf) -> io::Result<()> {
    let (sender, outcome) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(LogEngine::verify(&path))))?;
    outcome.await.map_err(io::Error::other)?
}

fn corruption_remedy(dir: &Path) -> &'static str {
    match ControlPlaneMembership::read(dir) {
        Ok(None) => corruption::RESTORE,
        _ => corruption::REJOIN_OR_RESTORE,
    }
}

/// Rejects a data directory whose objects the selected engine would not see. Writes nothing.
pub(crate) fn check(spec: &StoreSpec) -> Result<(), Failure> {
    if spec.is_external {
        if spec.quota.is_some() {
            return Err(ErrorKind::InvalidConfig
                .because("--store-quota has no effect on an external etcd: set its --quota-backend-bytes"));
        }
        return Ok(());
    }

    let (selected, other) = match spec.kind {
        config::StoreChoice::Embedded => (LOG_ENGINE, ROCKSDB_ENGINE),
        config::StoreChoice::RocksDb => (ROCKSDB_ENGINE, LOG_ENGINE),
        config::StoreChoice::Memory | config::StoreChoice::Etcd(_) => return Ok(()),
    };

    let dir = spec.data_dir.join(selected.dir_name);
    selected
        .format
        .check(&dir)
        .map_err(|error| format!("{}: {error}", dir.display()))
        .with_kind(ErrorKind::WrongStore)?;

    // The selected engine would start an empty cluster beside the existing one.
    let other_dir = spec.data_dir.join(other.dir_name);
    if Format::found_in(&dir)?.is_empty() && Format::found_in(&other_dir)?.contains(&other.format) {
        return Err(ErrorKind::WrongStore.because(format!(
            "{} holds this cluster's objects in another engine's format: start with --store {}, or move it away \
             for an empty cluster",
            other_dir.display(),
            other.flag
        )));
    }
    Ok(())
}
