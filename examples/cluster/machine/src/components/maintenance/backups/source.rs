//! Reads the snapshot for a backup from the machine's kind of store.

use std::fs::File;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_compose::wrap::WrapperAdapter;
use kube_cluster_programs::failure::Refusal;
use kube_cluster_programs::state_dir::StateDir;
use kube_store::{EtcdConfig, EtcdStore, Store, snapshot};

use super::cluster_keys::ClusterKeys;
use crate::components::store::local_store::{self, StoreSocket};
use crate::config::store_spec::StoreSpec;
use crate::config::{CustomBackends, MachineConfig};
use crate::state::history::DataDirState;
use crate::state::{store, store_kind};

/// The store that holds a cluster's objects.
pub(crate) enum SnapshotSource {
    BuiltIn,
    /// An external etcd or a custom store. The backends open the latter if the machine is stopped.
    External(CustomBackends),
}

impl SnapshotSource {
    /// Returns the store of the last start. Any other is stale or not yet filled.
    pub(crate) fn of(dir: &Path, backends: CustomBackends) -> Result<Self, Failure> {
        let state = DataDirState::read(dir)?;
        if state.external_store { Ok(Self::External(backends)) } else { Ok(Self::BuiltIn) }
    }

    /// Writes a snapshot of the store to `file`, whether or not the machine is running.
    pub(crate) async fn save(self, dir: &Path, file: File) -> Result<(), Failure> {
        let Self::External(backends) = self else { return local_store::save(dir, file).await };

        // A running machine serves its external or custom store on a local socket for backups.
        let Some(socket) = StoreSocket::open_if_served(dir).await else {
            return save_stopped(dir, backends, file).await;
        };
        let store = EtcdStore::open(EtcdConfig::new([socket.url()])).await?;

        // An external etcd may also hold the keys of other programs.
        if store_kind::was_etcd(dir) {
            return save_cluster(&WrapperAdapter(ClusterKeys(store)), file).await;
        }
        save_cluster(&store, file).await
    }
}

/// Saves the custom store of a machine that is not running.
async fn save_stopped(dir: &Path, backends: CustomBackends, file: File) -> Result<(), Failure> {
    if store_kind::was_etcd(dir) {
        return Err(refusal(
            "this cluster's objects are in an external etcd: back that up with etcdctl, and copy pki/; or start \
             this machine first",
        ));
    }

    // The lock keeps the machine from starting while its store is open here.
    let _lock = StateDir::lock(dir)?;
    let spec = StoreSpec::new(&MachineConfig { backends, ..MachineConfig::new(dir) });
    let Some(opening) = spec.open_custom() else {
        return Err(refusal(
            "this cluster's objects are in an external etcd or another program's store: start this machine first, \
             or take the backup with that program's backends",
        ));
    };

    let store = opening.await?;
    save_cluster(&*store, file).await
}

async fn save_cluster(store: &dyn Store, file: File) -> Result<(), Failure> {
    store::refuse_unfinished_restore(store).await?;
    if store::is_empty(store).await? {
        return Err(refusal("the store is empty, so there is nothing to back up"));
    }

    snapshot::save_current(store, file)
        .await
        .map_err(|error| format!("failed to save a snapshot of the store: {error}"))?;
    Ok(())
}

fn refusal(message: &str) -> Failure {
    Refusal::Final(message.to_owned()).into()
}
