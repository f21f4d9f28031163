//! Opens the machine's store, serves it to local tools, and enforces its quota.

pub(crate) mod external_etcd;
pub(crate) mod local_store;
pub(crate) mod quota;
mod release;
pub(crate) mod server;

use std::path::Path;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::corruption;
use kube_cluster_programs::etcd_member::MAX_REQUEST_BYTES;
use kube_cluster_programs::progress::Progress;
use kube_store::{Config, EmbeddedStore, MemoryStore, Store};

use super::identity::cluster::ClusterLifetime;
use crate::config::StoreChoice;
use crate::config::store_spec::StoreSpec;
use crate::state::store::{check, refuse_unfinished_restore};

pub(crate) use release::StoreRelease;

/// The machine's open store, with and without the caller's wrappers.
pub(crate) struct OpenedStore {
    /// The unwrapped store, for backups and etcdctl.
    pub(crate) inner: Arc<dyn Store>,
    /// The store behind the caller's wrappers, for the API server.
    pub(crate) wrapped: Arc<dyn Store>,
    pub(crate) release: StoreRelease,
    pub(crate) lifetime: ClusterLifetime,
}

pub(crate) async fn open(spec: &StoreSpec, progress: &mut Progress) -> Result<OpenedStore, Failure> {
    let (inner, detail) = match spec.open_custom() {
        Some(opening) => (opening.await?, "this program's own".to_owned()),
        None => open_built_in(spec).await?,
    };
    refuse_unfinished_restore(&*inner).await?;

    let revision = inner.status().await?.revision;
    progress.ready("store", &format!("{detail}, revision {revision}"));

    // The components get their references from `release`, so that it can tell when they are done.
    let release = StoreRelease::new(inner);
    let inner = release.store();
    let wrapped = spec.wrappers.apply(inner.clone());
    Ok(OpenedStore { inner, wrapped, release, lifetime: ClusterLifetime::Lasting })
}

/// Opens the configured kind of store, and returns it with a description for its status line.
async fn open_built_in(spec: &StoreSpec) -> Result<(Arc<dyn Store>, String), Failure> {
    check(spec)?;
    let limits = kube_cluster_compose::store::config(spec.quota);
    let config = Config { max_request_bytes: MAX_REQUEST_BYTES, ..limits };

    Ok(match &spec.kind {
        StoreChoice::Memory => (Arc::new(MemoryStore::with_config(config)?), "in memory".into()),
        StoreChoice::Embedded => {
            let dir = spec.data_dir.join("store");
            let store = EmbeddedStore::open(&dir, config).await;
            let store = store.map_err(|error| corruption::explain(error, &dir, corruption::RESTORE))?;
            (Arc::new(store), dir.display().to_string())
        }
        StoreChoice::Etcd(urls) => {
            (external_etcd::open(spec, urls).await?, format!("etcd at {}", urls.join(", ")))
        }
        StoreChoice::RocksDb => rocksdb(&spec.data_dir.join("rocksdb"), config).await?,
    })
}

#[cfg(feature = "rocksdb")]
async fn rocksdb(dir: &Path, config: Config) -> Result<(Arc<dyn Store>, String), Failure> {
    let store = EmbeddedStore::open_rocksdb(dir, config).await;
    let store = store.map_err(|error| corruption::explain(error, dir, corruption::RESTORE))?;
    Ok((Arc::new(store), format!("RocksDB in {}", dir.display())))
}

#[cfg(not(feature = "rocksdb"))]
async fn rocksdb(_: &Path, _: Config) -> Result<(Arc<dyn Store>, String), Failure> {
    let cause = "built without RocksDB, which needs a C++ compiler and libclang: add --features rocksdb to cargo's \
        command line";
    Err(kube_cluster_programs::failure::ErrorKind::InvalidConfig.because(cause))
}
