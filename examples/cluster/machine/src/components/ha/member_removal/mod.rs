//! Removes the etcd member of a control plane node whose Node was deleted.
//!
//! A missing Node alone proves nothing, because a joining member has no Node yet. A ConfigMap therefore
//! records each member's Node. A finalizer on the Node would also work, but would block `kubectl delete node`
//! after a restore, when this controller does not run.
//!
//! A member that still runs after the deletion was not lost. Its record is withdrawn, so that a later reboot does not
//! look like a loss.

mod plan;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Client;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube_cluster_compose::{Failure, objects};
use kube_ctrl_informer::{Event, Source, decode_metadata, next_poll, seed_for};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::{EtcdMember, LocalMemberList, retry};
use crate::components::store::local_store;
use plan::{MemberRemovalInput, ObservedEtcdMember, RemovalGraceTimer};

/// The ConfigMap in `kube-system` that maps each etcd member ID to its Node's UID.
const CONFIG_MAP: &str = "etcd-members";
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Records the Node UID of each etcd member in a ConfigMap. Every control plane node does this at startup,
/// because the leader may fail before it has seen the Nodes.
pub(crate) async fn record(dir: PathBuf, admin: Client) -> Result<(), Failure> {
    write_records(&admin, &observe(&dir, &admin).await?).await
}

/// Withdraws this member's record as soon as its Node is deleted. The leader does that too, but a reboot may come
/// before its next poll.
pub(crate) async fn protect_own_member(dir: PathBuf, admin: Client, node: String) {
    let source = Source::all::<Node>(admin.clone(), seed_for(&node));
    let mut events = source.fields(format!("metadata.name={node}")).events(decode_metadata);

    while let Some(event) = events.next().await {
        if !matches!(event, Event::Deleted(_)) {
            continue;
        }
        match retry(|| withdraw_own_record(&dir, &admin)).await {
            Ok(()) => tracing::warn!(
                "this machine's Node was deleted, and its etcd member is kept: restart `cluster`, or run `cluster leave`"
            ),
            Err(error) => {
                tracing::warn!(%error, "failed to record that this etcd member has outlived its Node")
            }
        }
    }
}

async fn withdraw_own_record(dir: &Path, admin: &Client) -> Result<(), Failure> {
    let id = LocalMemberList::from_running_member(dir).await?.own_id;
    let patch = Patch::Merge(json!({"data": {id: null}}));
    config_maps(admin).patch(CONFIG_MAP, &PatchParams::default(), &patch).await?;
    Ok(())
}

/// Runs the removal controller on the elected control plane node until the future is dropped.
pub(crate) async fn run(dir: &Path, admin: &Client) {
    let mut grace = RemovalGraceTimer::default();
    loop {
        if let Err(error) = reconcile(dir, admin, &mut grace).await {
            tracing::debug!(%error, "failed to compare the etcd members with the Nodes, retrying");
            // The grace period starts over, because the member was not observed in the meantime.
            grace = RemovalGraceTimer::default();
        }
        sleep_until(next_poll(POLL_INTERVAL)).await;
    }
}

async fn reconcile(dir: &Path, admin: &Client, grace: &mut RemovalGraceTimer) -> Result<(), Failure> {
    let facts = observe(dir, admin).await?;
    if let Some(member) = grace.expired(plan::member_to_remove(&facts), Instant::now()) {
        remove_member(dir, member).await?;
    }

    write_records(admin, &facts).await
}

async fn remove_member(dir: &Path, member: &ObservedEtcdMember) -> Result<(), Failure> {
    let name = &member.name;
    let id = member.id.parse::<u64>()?;

    if let Err(error) = local_store::call(dir, "cluster/member/remove", json!({"ID": member.id})).await {
        tracing::warn!(%error, "failed to remove the etcd member {name}, retrying");
        return Err(error);
    }

    tracing::info!("removed the etcd member {name} ({id:x}): its Node was deleted, and it does not answer");
    Ok(())
}

async fn observe(dir: &Path, admin: &Client) -> Result<MemberRemovalInput, Failure> {
    // Read the ConfigMap of Node UIDs before the etcd member list, so that the entry of a member that has
    // just joined is not mistaken for a stale entry.
    let map = config_maps(admin).get_opt(CONFIG_MAP).await?;
    let records = map.and_then(|map| BTreeMap::deserialize(&map.data["data"]).ok()).unwrap_or_default();

    let list = local_store::call(dir, "cluster/member/list", json!({"linearizable": true})).await?;
    let members: Vec<EtcdMember> = Vec::deserialize(&list["members"])?;

    let mut facts = MemberRemovalInput { records, members: Vec::new() };
    for EtcdMember { id, name, is_learner, .. } in members.iter().cloned() {
        let node_uid = node_uid(admin, &name).await?;
        facts.members.push(ObservedEtcdMember { id, name, is_learner, node_uid, is_listening: true });
    }

    // Members count as listening, unless a decision depends on it and they are probed.
    if plan::needs_probe(&facts) {
        let probes = join_all(members.iter().map(EtcdMember::is_listening)).await;
        for (member, is_listening) in facts.members.iter_mut().zip(probes) {
            member.is_listening = is_listening;
        }
    }
    Ok(facts)
}

async fn node_uid(admin: &Client, name: &str) -> Result<Option<String>, Failure> {
    // A member that has never started has no name.
    if name.is_empty() {
        return Ok(None);
    }

    let node = objects::all::<Node>(admin).get_metadata_opt(name).await?;
    Ok(node.and_then(|node| node.metadata.uid))
}

async fn write_records(admin: &Client, facts: &MemberRemovalInput) -> Result<(), Failure> {
    let changes = plan::record_changes(facts);
    if changes.is_empty() {
        return Ok(());
    }

    let maps = config_maps(admin);
    objects::ensure(&maps, json!({"metadata": {"name": CONFIG_MAP}})).await?;
    maps.patch(CONFIG_MAP, &PatchParams::default(), &Patch::Merge(json!({"data": changes}))).await?;
    Ok(())
}

fn config_maps(admin: &Client) -> Api<DynamicObject> {
    objects::namespaced::<ConfigMap>(admin, "kube-system")
}
