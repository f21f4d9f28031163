//! Runs the keeper of deleted namespaces on a control plane node.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube_cluster_backup::NamespaceKeeper;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_ctrl_informer::outage::Outage;
use kube_store::{EtcdConfig, EtcdStore, Store};

use crate::components::store::external_etcd;
use crate::components::store::local_store::StoreSocket;
use crate::config::StoreChoice;
use crate::config::store_spec::StoreSpec;
use crate::resolve::specs::{EncryptionSpec, MaintenanceSpec};
use crate::state::history::DataDirState;

const RECONNECT_DELAY: Duration = Duration::from_secs(5);

/// The store that the API server uses.
pub(crate) enum ApiServerStore {
    InProcess(Arc<dyn Store>),
    /// The API server is a static pod, so this process has to connect by itself.
    Remote(Box<StoreSpec>),
}

/// Starts the keeper, unless the cluster is only in memory, and so is meant to leave no objects on disk.
pub(crate) fn start(
    spec: &MaintenanceSpec,
    encryption: &EncryptionSpec,
    store: ApiServerStore,
    admin: Client,
    supervisor: &TaskSupervisor,
) {
    let key_file = encryption.configured_file.as_deref().map(absolute);
    let recorded =
        DataDirState::update(&spec.data_dir, |state| state.encryption_config.clone_from(&key_file));
    if let Err(error) = recorded {
        tracing::warn!(%error, "failed to record the EncryptionConfiguration's path for restoring a namespace");
    }
    if !spec.has_store_on_disk && !encryption.has_external_store {
        return;
    }

    let data_dir = absolute(&spec.data_dir);
    let mut keeper =
        NamespaceKeeper::new(&data_dir, spec.backups.backup_dir(&data_dir), &encryption.node_name);
    keeper.recipients.clone_from(&spec.backups.target.backup_recipient);
    if let Some(file) = key_file {
        keeper.encryption_config = file;
    }
    supervisor.spawn_until_shutdown("deleted namespaces", Box::pin(run(keeper, store, admin)));
}

async fn run(keeper: NamespaceKeeper, store: ApiServerStore, admin: Client) {
    let spec = match store {
        ApiServerStore::InProcess(store) => return keeper.run(store, admin).await,
        ApiServerStore::Remote(spec) => spec,
    };

    let mut outage = Outage::default();
    let (store, _socket) = loop {
        match connect(&spec).await {
            Ok(connected) => break connected,
            Err(error) => outage.failed("connect to the store to keep deleted namespaces", &error),
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    };
    outage.recovered();
    keeper.run(store, admin).await;
}

/// Connects to the external etcd or to the etcd pod. The latter's URL is valid as long as the socket's handle lives.
async fn connect(spec: &StoreSpec) -> Result<(Arc<dyn Store>, Option<StoreSocket>), Failure> {
    if spec.is_external
        && let StoreChoice::Etcd(urls) = &spec.kind
    {
        return Ok((external_etcd::open(spec, urls).await?, None));
    }

    let socket = StoreSocket::open(&spec.data_dir)?;
    let store = EtcdStore::open(EtcdConfig::new([socket.url()])).await?;
    Ok((Arc::new(store), Some(socket)))
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
