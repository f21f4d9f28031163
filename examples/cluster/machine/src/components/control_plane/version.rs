//! Keeps a control plane node at the emulated Kubernetes version recorded in the store, which another machine
//! may upgrade.
//!
//! The components read the emulated version only at startup. Until they restart, they drop newer fields from
//! the objects that they write.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kube::Client;
use kube_api::Level;
use kube_api_storage::level::ClusterVersionRecord;
use kube_cluster_compose::{ComponentAssembler, Failure};
use kube_cluster_programs::kubeconfig;
use kube_ctrl_informer::next_poll;
use kube_store::{EtcdConfig, EtcdStore};
use tokio::time::{sleep, sleep_until};

use crate::components::health::observe::within;
use crate::components::restart::RestartRequest;
use crate::components::store::local_store::StoreSocket;
use crate::components::{settings, static_pods};
use crate::host::task::in_task;
use crate::resolve::specs::VersionSpec;
use crate::state::membership::ControlPlaneMembership;

/// The file that holds the target version of this machine's static pods. Changing it replaces the pods.
pub(crate) const FILE: &str = "version";
const STORED_PREFIX: &str = "stored ";
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(10);

/// A client for the machine's store, connected through its Unix socket.
pub(crate) struct LocalStoreClient {
    pub(crate) store: EtcdStore,
    _socket: StoreSocket,
}

impl LocalStoreClient {
    pub(crate) async fn open(dir: &Path) -> Result<Self, Failure> {
        let socket = StoreSocket::open(dir)?;
        let store = EtcdStore::open(EtcdConfig::new([socket.url()])).await?;
        Ok(Self { store, _socket: socket })
    }
}

/// Returns the Kubernetes version that an API server serves.
pub(crate) async fn served_version(client: &Client) -> Result<Level, Failure> {
    let version = client.apiserver_version().await?;
    Ok(format!("{}.{}", version.major, version.minor).parse()?)
}

/// Keeps the static pods at the emulated Kubernetes version recorded in the store. For an in-process control
/// plane, returns a [`RestartRequest`] when that version is upgraded.
pub(crate) async fn follow(spec: &VersionSpec, assembly: &ComponentAssembler) -> Failure {
    let is_member = matches!(ControlPlaneMembership::read(&spec.data_dir), Ok(Some(_)));
    if !assembly.is_control_plane() || !(spec.has_store_on_disk || is_member) {
        return std::future::pending().await;
    }

    loop {
        sleep_until(next_poll(POLL_INTERVAL)).await;

        let check = newer_stored_version(spec.data_dir.clone(), assembly.admin_without_retries());
        let stored = match within(TIMEOUT, in_task(check)).await {
            Ok(Some(stored)) => stored,
            Ok(None) => continue,
            Err(error) => {
                tracing::debug!(%error, "failed to read the cluster's version, retrying");
                continue;
            }
        };

        sleep(settings::restart_delay(&spec.data_dir, &spec.node_name)).await;
        if !spec.static_pods {
            return RestartRequest::because(format!("the cluster's version is now {stored}"));
        }
        if let Err(error) = replace_static_pods(spec, stored) {
            tracing::warn!(%error, "failed to move the control plane to {stored}, retrying");
        }
    }
}

/// Replaces the static pods by changing the version file. The file may already hold this version, from a flag
/// that the API server rejected, so this adds a prefix that [`prepare`] never writes.
fn replace_static_pods(spec: &VersionSpec, stored: Level) -> Result<(), Failure> {
    kubeconfig::replace(&spec.data_dir.join(FILE), &format!("{STORED_PREFIX}{stored}"))?;
    static_pods::refresh(&spec.data_dir)
}

/// Returns the version in the store, if it is newer than the one that the API server of `client` serves.
async fn newer_stored_version(data_dir: PathBuf, client: Client) -> Result<Option<Level>, Failure> {
    let local = LocalStoreClient::open(&data_dir).await?;
    let served = served_version(&client).await?;
    let stored = ClusterVersionRecord::read(&local.store).await?.level();
    Ok(stored.filter(|stored| *stored > served))
}

/// Saves `--emulated-version` to the version file before the manifests are written, so that a change also
/// replaces the static pods of the controller manager and the scheduler.
pub(crate) fn prepare(spec: &VersionSpec) -> Result<(), Failure> {
    if !spec.static_pods {
        return Ok(());
    }
    let Some(requested) = spec.requested.as_deref() else { return Ok(()) };

    let requested: Level = requested.trim_start_matches("kube=").parse()?;
    if read_target(spec).is_none_or(|target| target < requested) {
        kubeconfig::replace(&spec.data_dir.join(FILE), &requested.to_string())?;
    }
    Ok(())
}

/// Reads the version file. Returns `None` if it is missing or invalid.
fn read_target(spec: &VersionSpec) -> Option<Level> {
    let text = std::fs::read_to_string(spec.data_dir.join(FILE)).ok()?;
    text.trim_start_matches(STORED_PREFIX).parse().ok()
}
