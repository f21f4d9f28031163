//! Reads the PersistentVolumes of a backup, without an API server.

use std::collections::BTreeMap;

use kube_cluster_backup::internal::PartialFile;
use kube_cluster_compose::Failure;
use kube_store::{MemoryStore, RangeRequest, Store, StoreExt, snapshot};
use serde_json::Value;

use super::VolumeInfo;
use crate::state::store::peek;

/// The keys of PersistentVolumes in our layout and in upstream's, which is recognized by a Namespace.
const PREFIXES: [&str; 3] =
    ["/registry/core/persistentvolumes/", "/registry/persistentvolumes/", "/registry/namespaces/default"];

pub(crate) async fn in_snapshot(file: PartialFile) -> Result<Vec<VolumeInfo>, Failure> {
    Ok(describe_all(&read_snapshot(file).await?))
}

/// Returns the PersistentVolumes of a snapshot by name; encrypted ones are null.
pub(crate) async fn read_snapshot(file: PartialFile) -> Result<BTreeMap<String, Value>, Failure> {
    let entries =
        tokio::task::spawn_blocking(move || snapshot::read_prefixes(file.path(), &PREFIXES)).await??;

    // The code that decodes stored objects reads from a store.
    let store = MemoryStore::new();
    for (key, value) in entries {
        store.put(key, value).await?;
    }
    list(&store, "persistentvolumes", "persistentvolumes").await
}

pub(crate) fn describe_all(volumes: &BTreeMap<String, Value>) -> Vec<VolumeInfo> {
    volumes.iter().map(|(name, volume)| VolumeInfo::new(name, volume)).collect()
}

/// Returns the note of a backup or a restore about the data that it leaves out, if there is any.
pub(crate) fn omitted_note(volumes: &[VolumeInfo]) -> Option<String> {
    if volumes.is_empty() {
        return None;
    }

    let table = VolumeInfo::table(volumes).replace('\n', "\n  ");
    Some(format!("the data of these volumes is not in the backup:\n  {table}"))
}

/// Lists cluster-scoped objects of the core group by name; encrypted objects are null. Upstream's API server
/// stores them under `upstream_prefix`.
pub(crate) async fn list(
    store: &dyn Store,
    plural: &str,
    upstream_prefix: &str,
) -> Result<BTreeMap<String, Value>, Failure> {
    let mut objects = BTreeMap::new();
    for prefix in [format!("/registry/core/{plural}/"), format!("/registry/{upstream_prefix}/")] {
        for kv in store.range(RangeRequest::prefix(prefix.clone()).keys_only()).await?.kvs {
            let name = String::from_utf8_lossy(kv.key.get(prefix.len()..).unwrap_or_default()).into_owned();
            let object = peek(store, &format!("core/{plural}/{name}")).await?;
            objects.insert(name, object);
        }
    }

    Ok(objects)
}
