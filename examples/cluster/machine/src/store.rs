use std::path::Path;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::etcd_member::MAX_REQUEST_BYTES;
use kube_cluster_programs::progress::Progress;
use kube_store::engine::Format;
use kube_store::{Config, EmbeddedStore, MemoryStore, Store as Backend};

use super::maintenance::quota;
use super::{Flags, Parts, Store};

/// The folders of the engines below the data folder, and the `--store` that reads each.
const FOLDERS: [(&str, Format, &str); 2] =
    [("store", Format::Log, "embedded"), ("rocksdb", Format::RocksDb, "rocksdb")];

/// Refuses a data folder whose objects the chosen engine would not see. Writes nothing.
pub(super) fn check(flags: &Flags) -> Result<(), Failure> {
    let [(folder, format, _), (other, other_format, flag)] = match flags.store {
        Store::Embedded => FOLDERS,
        Store::RocksDb => [FOLDERS[1], FOLDERS[0]],
        Store::Etcd(_) if flags.options.store_quota.is_some() => {
            return Err(
                "--store-quota has no effect on an external etcd: set its --quota-backend-bytes".into()
            );
        }
        Store::Memory | Store::Etcd(_) => return Ok(()),
    };
    let (dir, other) = (flags.data_dir.join(folder), flags.data_dir.join(other));
    format.check(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    if Format::found_in(&dir)?.is_empty() && Format::found_in(&other)?.contains(&other_format) {
        let other = other.display();
        return Err(format!(
            "{other} holds this cluster's objects in another engine's format: start with --store {flag}, or move it away for an empty cluster"
        )
        .into());
    }
    Ok(())
}

pub(super) async fn open(
    flags: &Flags,
    _: &mut Parts,
    progress: &mut Progress,
) -> Result<Arc<dyn Backend>, Failure> {
    check(flags)?;
    let config = Config {
        max_request_bytes: MAX_REQUEST_BYTES,
        pack: true,
        quota_bytes: flags.options.quota_bytes(),
        quota_reserve_bytes: quota::RESERVE_BYTES,
        quota_reserve_prefixes: quota::RESERVE_PREFIXES.map(String::from).into(),
        ..Config::default()
    };
    let (store, detail): (Arc<dyn Backend>, String) = match &flags.store {
        Store::Memory => (Arc::new(MemoryStore::with_config(config)?), "in memory".into()),
        Store::Embedded => {
            let dir = flags.data_dir.join("store");
            (Arc::new(EmbeddedStore::open(&dir, config).await?), dir.display().to_string())
        }
        Store::Etcd(urls) => (flags.etcd.open(urls).await?, format!("etcd at {}", urls.join(", "))),
        Store::RocksDb => rocksdb(&flags.data_dir.join("rocksdb"), config).await?,
    };
    progress.ready("store", &format!("{detail}, revision {}", store.status().await?.revision));
    Ok(store)
}

#[cfg(feature = "rocksdb")]
async fn rocksdb(dir: &Path, config: Config) -> Result<(Arc<dyn Backend>, String), Failure> {
    Ok((Arc::new(EmbeddedStore::open_rocksdb(dir, config).await?), format!("RocksDB in {}", dir.display())))
}

#[cfg(not(feature = "rocksdb"))]
async fn rocksdb(_: &Path, _: Config) -> Result<(Arc<dyn Backend>, String), Failure> {
    Err("built without RocksDB, which needs a C++ compiler and libclang: add --features rocksdb to cargo's command line".into())
}
