//! The steps of leaving that change the data directory. Each can be repeated.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;

use crate::MachineConfig;
use crate::ha::Membership;
use crate::join::{Departure, Joined, Records};
use crate::maintenance::state;
use crate::static_pods::ROLES;

const DATA: [&str; 2] = ["store", "pki"];
const NODE_FILES: [&str; 2] = ["kubelet.kubeconfig", "kubelet/pki"];
/// `node.json` stays, so that a first machine that joins again keeps the name to which its volumes are bound.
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

pub(super) fn record_departure(dir: &Path, departure: Departure) -> Result<(), Failure> {
    let Records { joined, membership, .. } = Records::read(dir)?;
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
    let present = Vec::from_iter(DATA.into_iter().filter(|name| dir.join(name).exists()));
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
    if Membership::read(dir)?.is_some() {
        let manifests = MachineConfig::new(dir).manifests();
        let names = ROLES.iter().flat_map(|role| ["yaml", "yaml.old"].map(|end| format!("{role}.{end}")));
        paths.extend(names.map(|name| manifests.join(name)));
        paths.extend(DATA.iter().chain(&CONTROL_PLANE_FILES).map(|file| dir.join(file)));
    }
    paths.iter().try_for_each(|path| json_file::remove(path))
}

/// The record that holds the departure goes last.
pub(super) fn forget(dir: &Path) -> Result<(), Failure> {
    json_file::remove(&dir.join(state::FILE))?;
    Joined::forget(dir)?;
    Membership::forget(dir)
}
