//! Records the kind of store, and keeps a program's own store from taking the place of the cluster's.

use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::DataDirRecord;
use kube_cluster_programs::failure::ErrorKind;

use super::history::{self, DataDirState};
use super::store::{exists, peek, refuse_unfinished_restore};
use crate::config::StoreChoice;
use crate::config::store_spec::StoreSpec;

const CUSTOM: &str = "custom";
const ETCD: &str = "etcd";

/// Refuses an empty custom store for a cluster whose objects are in another one. A store to which they have been
/// copied is accepted.
pub(crate) async fn check_custom(spec: &StoreSpec) -> Result<(), Failure> {
    let Some(previous) = previous_store(&spec.data_dir)? else { return Ok(()) };
    let Some(opening) = spec.open_custom() else { return Ok(()) };

    let store = opening.await?;
    refuse_unfinished_restore(&*store).await?;

    if peek(&*store, "core/namespaces/default").await?.is_null() {
        return Err(ErrorKind::WrongStore.because(format!(
            "this program's own store is empty, and the cluster in {} has its objects in another store: copy them \
             over, or use another data directory, or move {} away for an empty cluster",
            spec.data_dir.display(),
            previous.display()
        )));
    }

    Ok(())
}

/// Returns the entry that holds or stands for the cluster's objects, if they are in a built-in kind of store.
fn previous_store(dir: &Path) -> Result<Option<PathBuf>, Failure> {
    let is_external = DataDirState::read(dir)?.external_store;

    let entry = match DataDirRecord::read(dir).and_then(|record| record.store).as_deref() {
        Some(ETCD) if is_external => history::FILE,
        // An earlier release did not record whether an external store was a custom one.
        Some(CUSTOM) | None if is_external => return Ok(None),
        _ if !exists(dir) => return Ok(None),
        _ if dir.join("rocksdb/CURRENT").exists() => "rocksdb",
        _ => "store",
    };
    Ok(Some(dir.join(entry)))
}

/// Whether the last start is known to have used an external etcd.
pub(crate) fn was_etcd(dir: &Path) -> bool {
    DataDirRecord::read(dir).is_some_and(|record| record.store.as_deref() == Some(ETCD))
}

/// Records the kind of store, once it has opened. `state.json` guards the store even if this fails.
pub(crate) fn save(spec: &StoreSpec) {
    let kind = match spec.kind {
        _ if spec.custom.is_some() => CUSTOM,
        StoreChoice::Memory => "memory",
        StoreChoice::Embedded => "embedded",
        StoreChoice::RocksDb => "rocksdb",
        StoreChoice::Etcd(_) => ETCD,
    };
    if let Err(error) = DataDirRecord::update(&spec.data_dir, |record| record.store = Some(kind.into())) {
        tracing::warn!(%error, "failed to record the kind of store");
    }
}
