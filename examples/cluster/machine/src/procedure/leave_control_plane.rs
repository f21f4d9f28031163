//! Takes a machine out of the control plane, be it the first one.

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;

use super::Leave;
use super::leave::{drain_and_delete, unless_forced};
use crate::ha::{EtcdMembers, Membership};
use crate::join::Joined;
use crate::static_pods::ROLES;
use crate::{MachineConfig, clean, pki, static_pods};

/// What is the cluster's, or lets somebody into it.
const CLUSTER_FILES: [&str; 10] = [
    crate::settings::CACHE_FILE,
    crate::join::FORMER_JOIN_FILE,
    "store",
    "pki",
    "kubelet/pki",
    "admin.kubeconfig",
    "controller-manager.kubeconfig",
    "scheduler.kubeconfig",
    "kube-proxy.kubeconfig",
    "kubelet.kubeconfig",
];

/// Leaves as a node and as a member of the store; an API server that stays.
pub(super) async fn leave_control_plane(leave: &Leave, membership: &Membership) -> Result<String, Failure> {
    let (own, members) =
        (MachineConfig::stored(&leave.data_dir)?, EtcdMembers::new(&leave.data_dir, membership)?);
    let successor = unless_forced(leave, &own.server(), members.successor().await)?;
    let server = membership.server(successor.unwrap_or(membership.address));
    let admin = pki::admin_of(&own, &server).await?;
    let _ours = drain_and_delete(leave, &membership.node, &server, successor.map(|_| admin)).await?;
    // While they have a store they give back their leases, and the API server leaves its Service.
    static_pods::stop(&own, &ROLES[1..]).await?;
    let removed = match successor {
        Some(successor) => unless_forced(leave, &server, members.remove(successor).await)?,
        None => None,
    };
    clean::clean_locked(&own).await?;
    if removed.is_none() {
        put_aside(&own)?;
    }
    give_back(&own)?;
    Ok(server)
}

/// It may be the last copy.
fn put_aside(machine: &MachineConfig) -> Result<(), Failure> {
    let aside = tempfile::Builder::new().prefix("left-").tempdir_in(&machine.data_dir)?.keep();
    for folder in ["store", "pki"].into_iter().filter(|folder| machine.data_dir.join(folder).exists()) {
        std::fs::rename(machine.data_dir.join(folder), aside.join(folder))?;
    }
    let aside = aside.display();
    Progress::new().say(&format!(
        "  it remains an etcd member until `etcdctl member remove`; its data and the keys are in {aside}"
    ));
    Ok(())
}

fn give_back(machine: &MachineConfig) -> Result<(), Failure> {
    let dir = &machine.data_dir;
    let manifests = ROLES.iter().flat_map(|role| ["yaml", "yaml.old"].map(|end| format!("{role}.{end}")));
    let manifests = manifests.map(|file| machine.manifests().join(file));
    manifests
        .chain(CLUSTER_FILES.map(|file| dir.join(file)))
        .try_for_each(|path| json_file::remove(&path))?;
    Membership::forget(dir)?;
    Joined::forget(dir)
}
