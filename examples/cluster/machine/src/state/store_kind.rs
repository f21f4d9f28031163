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
    if DataDirState::read(dir)?.external_store {
        match DataDirRecord::read(dir).and_then(|record| record.store).as_deref() {
            // An external etcd has no files here, so the state file stands for it.
            Some(ETCD) => return Ok(Some(dir.join(history::FILE))),
            // An earlier release did not record whether an external store was a custom one.
            Some(CUSTOM) | None => return Ok(None),
            // The last store that opened was a local one, so its files decide.
            Some(_) => {}
        }
    }

    if !exists(dir) {
        return Ok(None);
    }
    let engine_dir = if dir.join("rocksdb/CURRENT").exists() { "rocksdb" } else { "store" };
    Ok(Some(dir.join(engine_dir)))
}

/// Whether the last start is known to have used an external etcd.
pub(crate) fn was_etcd(dir: &Path) -> bool {
    DataDirRecord::read(dir).is_some_and(|record| record.store.as_deref() == Some(ETCD))
}

/// Records the kind of store, once it has opened. `state.json` guards the store even if this fails.
pub(crate) fn save(spec: &StoreSpec) {
    let kind = if spec.custom.is_some() { CUSTOM } else { built_in_name(&spec.kind) };
    if let Err(error) = DataDirRecord::update(&spec.data_dir, |record| record.store = Some(kind.into())) {
        tracing::warn!(%error, "failed to record the kind of store, so the previous record stays");
    }
}

fn built_in_name(kind: &StoreChoice) -> &'static str {
    match kind {
        StoreChoice::Memory => "memory",
        StoreChoice::Embedded => "embedded",
        StoreChoice::RocksDb => "rocksdb",
        StoreChoice::Etcd(_) => ETCD,
    }
}
