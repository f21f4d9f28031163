//! The steps of `cluster leave` that modify the data directory. Each step is idempotent.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;

use crate::MachineConfig;
use crate::ha::ControlPlaneMembership;
use crate::join::{JoinRecord, LeaveMarker, PersistedJoinState};
use crate::maintenance::state;
use crate::static_pods::ROLES;

const DATA_DIRS: [&str; 2] = ["store", "pki"];
const NODE_FILES: [&str; 2] = ["kubelet.kubeconfig", "kubelet/pki"];
/// The files to remove from a control plane node. `node.json` is kept, so that the machine that created the
/// cluster can rejoin under the node name to which its volumes are bound.
const CONTROL_PLANE_FILES: [&str; 9] = [
    crate::version::FILE,
    crate::settings::CACHE_FILE,
    crate::join::FORMER_JOIN_FILE,
    "ranges.json",
    "manifests/etcd-alone.yaml.old",
    "admin.kubeconfig",
    "controller-manager.kubeconfig",
    "scheduler.kubeconfig",
    "kube-proxy.kubeconfig",
];

pub(super) fn record_departure(dir: &Path, departure: LeaveMarker) -> Result<(), Failure> {
    let PersistedJoinState { joined, membership, .. } = PersistedJoinState::read(dir)?;
    match (membership, joined) {
        (Some(mut membership), _) => {
            (membership.departure, membership.votes) = (Some(departure), false);
            membership.write(dir)
        }
        (None, Some(mut joined)) => {
            joined.departure = Some(departure);
            joined.write(dir)
        }
        (None, None) => Ok(()),
    }
}

pub(super) fn set_data_aside(dir: &Path) -> Result<(), Failure> {
    let present = Vec::from_iter(DATA_DIRS.into_iter().filter(|name| dir.join(name).exists()));
    if present.is_empty() {
        return Ok(());
    }
    let aside = tempfile::Builder::new().prefix("left-").tempdir_in(dir)?.keep();
    present.iter().try_for_each(|name| std::fs::rename(dir.join(name), aside.join(name)))?;
    Progress::new().say(&format!(
        "  its data and the keys are in {}; if the cluster still lists this node, `kubectl delete node` removes it and its etcd member",
        aside.display()
    ));
    Ok(())
}

pub(super) fn remove(dir: &Path) -> Result<(), Failure> {
    let mut paths = Vec::from(NODE_FILES.map(|file| dir.join(file)));
    if ControlPlaneMembership::read(dir)?.is_some() {
        let manifests = MachineConfig::new(dir).manifests();
        let names =
            ROLES.iter().flat_map(|role| ["yaml", "yaml.old"].map(|extension| format!("{role}.{extension}")));
        paths.extend(names.map(|name| manifests.join(name)));
        paths.extend(DATA_DIRS.iter().chain(&CONTROL_PLANE_FILES).map(|file| dir.join(file)));
    }
    paths.iter().try_for_each(|path| json_file::remove(path))
}

/// Removes the state file and the files that record the join. The file that holds the marker of an unfinished
/// `cluster leave` is removed last.
pub(super) fn remove_records(dir: &Path) -> Result<(), Failure> {
    json_file::remove(&dir.join(state::FILE))?;
    JoinRecord::forget(dir)?;
    ControlPlaneMembership::forget(dir)
}
