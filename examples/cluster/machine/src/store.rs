use std::path::Path;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kube_apiserver::install_egress_selector;
use kube_cluster_programs::corruption;
use kube_cluster_programs::etcd_member::MAX_REQUEST_BYTES;
use kube_cluster_programs::progress::Progress;
use kube_store::engine::Format;
use kube_store::{Config, EmbeddedStore, MemoryStore, Store as Backend};

use crate::maintenance::quota;
use crate::{MachineConfig, Store};

/// Each storage engine's subdirectory of the data directory, its format, and the `--store` value that selects it.
const ENGINE_DIRS: [(&str, Format, &str); 2] =
    [("store", Format::Log, "embedded"), ("rocksdb", Format::RocksDb, "rocksdb")];

/// Rejects a data directory whose objects the selected engine would not see. Writes nothing.
pub(super) fn check(machine: &MachineConfig) -> Result<(), Failure> {
    let [(dir_name, format, _), (other, other_format, flag)] = match machine.control_plane.store {
        _ if machine.has_external_store() && machine.roles.store_quota.is_some() => {
            return Err(
                "--store-quota has no effect on an external etcd: set its --quota-backend-bytes".into()
            );
        }
        _ if machine.has_external_store() => return Ok(()),
        Store::Embedded => ENGINE_DIRS,
        Store::RocksDb => [ENGINE_DIRS[1], ENGINE_DIRS[0]],
        Store::Memory | Store::Etcd(_) => return Ok(()),
    };
    let dir = machine.data_dir.join(dir_name);
    let other = machine.data_dir.join(other);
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

/// The machine's open store, with and without the caller's wrappers.
pub(crate) struct OpenedStore {
    /// The unwrapped store, for backups and etcdctl.
    pub(crate) inner: Arc<dyn Backend>,
    /// The store behind the caller's wrappers, for the API server.
    pub(crate) wrapped: Arc<dyn Backend>,
}

pub(crate) async fn open(machine: &MachineConfig, progress: &mut Progress) -> Result<OpenedStore, Failure> {
    let (inner, detail) = match machine.backends.open_store(&machine.data_dir) {
        Some(opening) => (opening.await?, "this program's own".to_owned()),
        None => open_built_in(machine).await?,
    };
    progress.ready("store", &format!("{detail}, revision {}", inner.status().await?.revision));
    Ok(OpenedStore { wrapped: machine.backends.store.apply(inner.clone()), inner })
}

async fn open_built_in(machine: &MachineConfig) -> Result<(Arc<dyn Backend>, String), Failure> {
    check(machine)?;
    let config = Config {
        max_request_bytes: MAX_REQUEST_BYTES,
        pack: true,
        quota_bytes: machine.roles.quota_bytes(),
        quota_reserve_bytes: quota::RESERVE_BYTES,
        quota_reserve_prefixes: quota::RESERVE_PREFIXES.map(String::from).into(),
        ..Config::default()
    };
    Ok(match &machine.control_plane.store {
        Store::Memory => (Arc::new(MemoryStore::with_config(config)?), "in memory".into()),
        Store::Embedded => {
            let dir = machine.data_dir.join("store");
            let store = EmbeddedStore::open(&dir, config).await;
            let store = store.map_err(|error| corruption::explain(error, &dir, corruption::RESTORE))?;
            (Arc::new(store), dir.display().to_string())
        }
        Store::Etcd(urls) => {
            let dialer = install_egress_selector(machine.roles.egress_selector_file())?;
            (
                machine.control_plane.etcd.with_dialer(dialer).open(urls).await?,
                format!("etcd at {}", urls.join(", ")),
            )
        }
        Store::RocksDb => rocksdb(&machine.data_dir.join("rocksdb"), config).await?,
    })
}

#[cfg(feature = "rocksdb")]
async fn rocksdb(dir: &Path, config: Config) -> Result<(Arc<dyn Backend>, String), Failure> {
    let store = EmbeddedStore::open_rocksdb(dir, config).await;
    let store = store.map_err(|error| corruption::explain(error, dir, corruption::RESTORE))?;
    Ok((Arc::new(store), format!("RocksDB in {}", dir.display())))
}

#[cfg(not(feature = "rocksdb"))]
async fn rocksdb(_: &Path, _: Config) -> Result<(Arc<dyn Backend>, String), Failure> {
    Err("built without RocksDB, which needs a C++ compiler and libclang: add --features rocksdb to cargo's command line".into())
}
