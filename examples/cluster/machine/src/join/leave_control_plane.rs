//! Takes a machine out of the control plane, be it the first one.

use clap::Parser;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;

use super::joined::Joined;
use super::leave::{drain_and_delete, unless_forced};
use crate::command::LeaveFlags;
use crate::ha::{EtcdMembers, Membership};
use crate::static_pods::ROLES;
use crate::{Flags, clean, ha, pki, static_pods};

/// What is the cluster's, or lets somebody into it.
const CLUSTER_FILES: [&str; 8] = [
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
pub(super) async fn leave_control_plane(
    flags: &LeaveFlags,
    membership: &Membership,
    joined: Option<Joined>,
) -> Result<String, Failure> {
    let (own, members) = (own_flags(flags, joined)?, EtcdMembers::new(&flags.data_dir, membership)?);
    let successor = unless_forced(flags, &own.server(), members.successor().await)?;
    let server = membership.server(successor.unwrap_or(membership.address));
    let admin = pki::admin_of(&own, &server).await?;
    let _ours = drain_and_delete(flags, &membership.node, &server, successor.map(|_| admin)).await?;
    // While they have a store they give back their leases, and the API server leaves its Service.
    static_pods::stop(&own, &ROLES[1..]).await?;
    let removed = match successor {
        Some(successor) => unless_forced(flags, &server, members.remove(successor).await)?,
        None => None,
    };
    clean::clean(&own).await?;
    if removed.is_none() {
        put_aside(&own)?;
    }
    give_back(&own)?;
    Ok(server)
}

fn own_flags(flags: &LeaveFlags, joined: Option<Joined>) -> Result<Flags, Failure> {
    ha::with_membership(match joined {
        Some(joined) => joined.flags(&flags.data_dir)?,
        None => Flags { data_dir: flags.data_dir.clone(), ..Flags::try_parse_from(["cluster"])? },
    })
}

/// It may be the last copy.
fn put_aside(flags: &Flags) -> Result<(), Failure> {
    let aside = tempfile::Builder::new().prefix("left-").tempdir_in(&flags.data_dir)?.keep();
    for folder in ["store", "pki"].into_iter().filter(|folder| flags.data_dir.join(folder).exists()) {
        std::fs::rename(flags.data_dir.join(folder), aside.join(folder))?;
    }
    let aside = aside.display();
    Progress::new().say(&format!(
        "  it remains an etcd member until `etcdctl member remove`; its data and the keys are in {aside}"
    ));
    Ok(())
}

fn give_back(flags: &Flags) -> Result<(), Failure> {
    let dir = &flags.data_dir;
    let manifests = ROLES.iter().flat_map(|role| ["yaml", "yaml.old"].map(|end| format!("{role}.{end}")));
    let manifests = manifests.map(|file| flags.manifests().join(file));
    manifests
        .chain(CLUSTER_FILES.map(|file| dir.join(file)))
        .try_for_each(|path| json_file::remove(&path))?;
    Membership::forget(dir)?;
    Joined::forget(dir)
}
