//! A control plane node follows the Kubernetes version in the store, which another machine may raise.
//!
//! Its roles read the version only at their start, and until then drop newer fields from what they write.

use std::path::Path;
use std::time::Duration;

use kube::Client;
use kube_api::Level;
use kube_api_storage::level::Record;
use kube_cluster_compose::{Assembly, Failure};
use kube_cluster_programs::kubeconfig;
use kube_store::{EtcdConfig, EtcdStore};
use tokio::time::{sleep, timeout};

use crate::lifecycle::Restart;
use crate::maintenance::store::Socket;
use crate::{MachineConfig, settings, static_pods};

/// The version to which this machine's static pods were last told to move. A change replaces them.
pub(crate) const FILE: &str = "version";
const STORED: &str = "stored ";
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(10);

/// A client of the machine's store, by its socket.
pub(crate) struct LocalStore {
    pub(crate) store: EtcdStore,
    _socket: Socket,
}

impl LocalStore {
    pub(crate) async fn open(dir: &Path) -> Result<Self, Failure> {
        let socket = Socket::of(dir)?;
        Ok(Self { store: EtcdStore::open(EtcdConfig::new([socket.url()])).await?, _socket: socket })
    }
}

/// The version that an API server serves.
pub(crate) async fn served(client: &Client) -> Result<Level, Failure> {
    let version = client.apiserver_version().await?;
    Ok(format!("{}.{}", version.major, version.minor).parse()?)
}

/// Keeps the static pods at the stored version. For roles in this process it returns a [`Restart`].
pub(crate) async fn follow(machine: &MachineConfig, assembly: &Assembly) -> Failure {
    if !assembly.is_control_plane() || !machine.has_store_on_disk() {
        return std::future::pending().await;
    }
    loop {
        sleep(POLL_INTERVAL).await;
        let Ok(Ok((served, Some(stored)))) = timeout(TIMEOUT, compare(machine, assembly)).await else {
            continue;
        };
        if stored <= served {
            continue;
        }
        sleep(settings::stagger(machine)).await;
        if !machine.control_plane.static_pods {
            return Restart::because(format!("the cluster's version is now {stored}"));
        }
        if let Err(error) = replace_static_pods(machine, stored) {
            tracing::warn!(%error, "failed to move the control plane to {stored}, retrying");
        }
    }
}

/// The file may already name the version, from a flag that the API server refused. So this writes what [`prepare`] never does.
fn replace_static_pods(machine: &MachineConfig, stored: Level) -> Result<(), Failure> {
    kubeconfig::replace(&machine.data_dir.join(FILE), &format!("{STORED}{stored}"))?;
    static_pods::refresh(machine)
}

/// The served version, and the stored one.
async fn compare(machine: &MachineConfig, assembly: &Assembly) -> Result<(Level, Option<Level>), Failure> {
    let local = LocalStore::open(&machine.data_dir).await?;
    Ok((served(&assembly.admin_without_retries()).await?, Record::read(&local.store).await?.level()))
}

fn target(machine: &MachineConfig) -> Option<Level> {
    std::fs::read_to_string(machine.data_dir.join(FILE)).ok()?.trim_start_matches(STORED).parse().ok()
}

/// Before the manifests are written: `--emulated-version` replaces the controller manager and the scheduler too.
pub(crate) fn prepare(machine: &MachineConfig) -> Result<(), Failure> {
    let stated = machine.roles.emulated_version.as_deref().filter(|_| machine.control_plane.static_pods);
    stated.map_or(Ok(()), |version| set_target(machine, version.trim_start_matches("kube=").parse()?))
}

fn set_target(machine: &MachineConfig, level: Level) -> Result<(), Failure> {
    if target(machine) < Some(level) {
        kubeconfig::replace(&machine.data_dir.join(FILE), &level.to_string())?;
    }
    Ok(())
}
