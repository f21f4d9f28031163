//! Checks that an external or custom store is the one that the other control plane nodes use.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::failure::{ErrorKind, Refusal};
use kube_store::{RangeRequest, Store, StoreExt};

use super::promotion::wait_for_leader;
use super::{LEASE, retry_for};
use crate::host::local_node::LocalNode;
use crate::resolve::specs::ControlPlaneSpec;
use crate::state::membership::ControlPlaneMembership;
use crate::state::shared_keys::SharedKeys;
use crate::state::shared_store::{CONTROL_PLANE_KEY, SharedStore};
use crate::state::store::peek;

/// Each running API server keeps a key with its address below this prefix.
const API_SERVER_PREFIX: &str = "/registry/masterleases/";
/// The Lease may be renewed between two reads, so a difference counts only if it lasts this long.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

/// Proves that `store` is the one behind the API server of `client`, without writing to either: it must show the
/// next renewal of the leader's Lease. Unlike an ID, that also tells the store from a copy.
pub(crate) async fn prove_same(store: &dyn Store, client: &Client) -> Result<(), Failure> {
    wait_for_leader(client).await?;

    let leases = objects::namespaced::<Lease>(client, "kube-system");
    retry_for(COMPARISON_TIMEOUT, || async {
        let served = leases.get(LEASE).await?;
        if has_lease(store, &served).await? {
            return Ok(());
        }
        Err(ErrorKind::WrongStore.because(
            "this machine does not see the cluster's store, but another one or a copy: check --store and \
             --etcd-prefix",
        ))
    })
    .await
}

/// Returns whether `store` holds the same renewal of the Lease as the one that the API server has `served`.
async fn has_lease(store: &dyn Store, served: &DynamicObject) -> Result<bool, Failure> {
    let path = format!("coordination.k8s.io/leases/kube-system/{LEASE}");
    let stored = peek(store, &path).await?;
    if !stored.is_null() {
        return Ok(stored["spec"]["renewTime"] == served.data["spec"]["renewTime"]);
    }

    // An encrypted Lease shows only its revision.
    let revision = store.get(format!("/registry/{path}")).await?.map(|found| found.mod_revision.to_string());
    Ok(revision == served.resource_version())
}

/// Refuses a start that would give the cluster a second CA or a second leader, or would make the kubelet stop every
/// pod. Marks the store as shared when its first node becomes a member.
pub(crate) async fn admit(store: &dyn Store, node: &LocalNode) -> Result<(), Failure> {
    let Some(membership) = ControlPlaneMembership::read(&node.data_dir)? else {
        return admit_sole_node(store, node).await;
    };
    refuse_lost_keys(&node.data_dir, &membership)?;

    let token = membership.cluster_token();
    let is_promotion = membership.is_new() && membership.sponsor.is_none();

    match store.get(CONTROL_PLANE_KEY).await? {
        Some(marker) if marker.value == token => Ok(()),
        None if is_promotion => {
            store.put(CONTROL_PLANE_KEY, token.to_owned()).await?;
            Ok(())
        }
        _ => Err(ErrorKind::WrongStore.because(
            "the store does not hold this cluster: check --store and --etcd-prefix; if it was restored, run \
             `cluster leave --force` and join again",
        )),
    }
}

/// Admits a node that runs without leader election.
async fn admit_sole_node(store: &dyn Store, node: &LocalNode) -> Result<(), Failure> {
    let has_ca = node.data_dir.join("pki/ca.crt").exists();
    let is_shared = store.get(CONTROL_PLANE_KEY).await?.is_some();

    // A node without a CA would create one, although the store may belong to a running cluster.
    if is_shared || !has_ca {
        refuse_other_servers(store, node).await?;
    }

    if is_shared {
        let message = format!(
            "the store belongs to other control plane nodes: start one and join it; if all are lost, restore a \
             backup, or copy their pki/ here and delete the key {CONTROL_PLANE_KEY}"
        );
        return Err(Refusal::Final(message).into());
    }
    Ok(())
}

fn refuse_lost_keys(dir: &Path, membership: &ControlPlaneMembership) -> Result<(), Refusal> {
    if SharedKeys::exist(dir, membership) {
        return Ok(());
    }
    Err(Refusal::Final(format!(
        "{} has lost the cluster's keys: mount its disk, or `cluster leave --force` and join again",
        dir.join("pki").display()
    )))
}

/// Fails if an API server at another address than the node's is using the store.
async fn refuse_other_servers(store: &dyn Store, node: &LocalNode) -> Result<(), Failure> {
    let own_address = node.ip.to_string();
    let servers = store.range(RangeRequest::prefix(API_SERVER_PREFIX).keys_only()).await?.kvs;

    for server in &servers {
        if let Ok(key) = str::from_utf8(&server.key)
            && let Some(address) = key.rsplit('/').next()
            && address != own_address
        {
            let message = format!(
                "another API server, at {address}, has used this store within the last 15 s: to join its cluster, \
                 run `cluster token create --print-join-command --control-plane` there"
            );
            return Err(Refusal::Final(message).into());
        }
    }
    Ok(())
}

/// Saves the address and the store with which a member has started. Joining nodes inherit the store's settings.
pub(crate) fn record(spec: &ControlPlaneSpec) -> Result<(), Failure> {
    let dir = &spec.node.data_dir;
    let Some(saved) = ControlPlaneMembership::read(dir)? else { return Ok(()) };

    let mut current = saved.clone();
    current.address = spec.endpoint.address.ip();
    current.votes = true;
    current.shared_store = SharedStore::new(&spec.store);

    if current != saved {
        current.write(dir)?;
    }
    Ok(())
}
