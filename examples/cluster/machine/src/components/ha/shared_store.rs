//! Checks that an external or custom store is the one that the other control plane nodes use.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{Failure, objects};
use kube_store::{RangeRequest, Store, StoreExt};
use serde_json::Value;

use super::{LEASE, retry, retry_for};
use crate::host::local_node::LocalNode;
use crate::host::refusal::Refusal;
use crate::resolve::specs::ControlPlaneSpec;
use crate::state::membership::ControlPlaneMembership;
use crate::state::shared_keys::SharedKeys;
use crate::state::shared_store::SharedStore;
use crate::state::store::peek;

const SYSTEM_NAMESPACE: &str = "core/namespaces/kube-system";
/// Each running API server keeps a key with its address below this prefix.
const API_SERVER_PREFIX: &str = "/registry/masterleases/";
/// The Lease may be renewed between two reads, so a difference counts only if it lasts this long.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(5);

/// Proves that `store` is the one behind the API server of `client`, without writing to either: it must show the
/// next renewal of the leader's Lease. Unlike an ID, that also tells the store from a copy.
pub(crate) async fn prove_same(store: &dyn Store, client: &Client) -> Result<(), Failure> {
    let leases = objects::namespaced::<Lease>(client, "kube-system");
    let before = leases.get_opt(LEASE).await?.and_then(|lease| lease.resource_version());
    retry(|| async {
        let is_renewed = leases.get(LEASE).await?.resource_version() != before;
        if is_renewed { Ok(()) } else { Err("the cluster has no leader".into()) }
    })
    .await?;

    retry_for(COMPARISON_TIMEOUT, || async {
        if has_lease(store, &leases.get(LEASE).await?).await? {
            return Ok(());
        }
        let message = "this machine does not see the cluster's store, but another one or a copy: check --store and --etcd-prefix";
        Err(Refusal::Final(message.into()).into())
    })
    .await
}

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

/// Refuses a start that would give the cluster a second CA, or would make the kubelet stop every pod.
pub(crate) async fn check(store: &dyn Store, node: &LocalNode) -> Result<(), Failure> {
    let dir = &node.data_dir;
    let Some(membership) = ControlPlaneMembership::read(dir)? else {
        return if dir.join("pki/ca.crt").exists() {
            Ok(())
        } else {
            refuse_other_servers(store, node).await
        };
    };
    refuse_lost_keys(dir, &membership)?;

    let expected = membership.shared_store.and_then(|shared| shared.cluster_uid);
    let is_empty = kube_api::peek(store, format!("/registry/{SYSTEM_NAMESPACE}")).await?.is_none();
    let is_other = expected.zip(cluster_uid(store).await?).is_some_and(|(expected, found)| expected != found);
    if is_empty || is_other {
        let message =
            "the store does not hold this cluster: check --store and --etcd-prefix, or restore the store";
        return Err(Refusal::Final(message.into()).into());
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

async fn refuse_other_servers(store: &dyn Store, node: &LocalNode) -> Result<(), Failure> {
    let servers = store.range(RangeRequest::prefix(API_SERVER_PREFIX).keys_only()).await?.kvs;
    let mut addresses =
        servers.iter().filter_map(|server| str::from_utf8(&server.key).ok()?.rsplit('/').next());
    let Some(other) = addresses.find(|address| *address != node.ip.to_string()) else { return Ok(()) };

    Err(Refusal::Final(format!(
        "another API server, at {other}, has used this store within the last 15 s: to join its cluster, run `cluster token \
         create --print-join-command --control-plane` there"
    ))
    .into())
}

/// Saves the address and the store with which a member has started. Joining nodes inherit the store's settings.
pub(crate) async fn record(spec: &ControlPlaneSpec, store: &dyn Store) -> Result<(), Failure> {
    let dir = &spec.node.data_dir;
    let Some(saved) = ControlPlaneMembership::read(dir)? else { return Ok(()) };
    let cluster_uid = cluster_uid(store).await?;

    let mut current = saved.clone();
    current.address = spec.endpoint.address.ip();
    current.votes = true;
    current.shared_store = SharedStore::new(&spec.store).map(|shared| SharedStore { cluster_uid, ..shared });
    if current == saved { Ok(()) } else { current.write(dir) }
}

async fn cluster_uid(store: &dyn Store) -> Result<Option<String>, Failure> {
    let namespace = peek(store, SYSTEM_NAMESPACE).await?;
    Ok(namespace.pointer("/metadata/uid").and_then(Value::as_str).map(str::to_owned))
}
