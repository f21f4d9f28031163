//! Tracks which nodes serve Ingresses, and elects the control plane node that writes Ingress statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_ctrl_informer::leader::ElectionConfig;
use kube_ctrl_informer::{Source, WatchedMap, leader, seed_for};
use kube_netproxy_ingress::{Peer, Peers};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::endpoint_address::{endpoint_addresses, is_node_ready};
use crate::node::CONTROL_PLANE_LABEL;
use crate::{Failure, objects};

/// The node label that is `true` on nodes that serve Ingresses, and `false` on the others.
const INGRESS_LABEL: &str = "cluster.local/ingress";
/// The node annotation with the comma-separated [`Peer::confirmed_listeners`].
const CONFIRMED_ANNOTATION: &str = "cluster.local/confirmed-listeners";
/// The node annotation with the build that wrote [`CONFIRMED_ANNOTATION`]. Only a leader at 0.1.3 reads it, and
/// ignores confirmations without it.
const CONFIRMED_BY_ANNOTATION: &str = "cluster.local/confirmed-by";
const LEASE_NAME: &str = "cluster-ingress";
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const RESYNC_PERIOD: Duration = Duration::from_secs(60);

/// Keeps the node's `cluster.local/ingress` label set, even if the node registers again. Never returns.
pub async fn label_node(client: Client, node: String, serves: bool) {
    publish_node(client, node, serves, None).await;
}

/// The Gateway listeners that this node's proxy confirms to the leader.
pub(super) struct Confirmations {
    pub(super) listeners: watch::Receiver<BTreeSet<String>>,
    pub(super) build: Option<String>,
}

/// Keeps the node's label set, and its annotations equal to `confirmed`. Never returns.
pub(super) async fn publish_node(
    client: Client,
    node: String,
    serves: bool,
    mut confirmed: Option<Confirmations>,
) {
    let nodes = objects::all::<Node>(&client);
    loop {
        let patch = Patch::Merge(node_patch(serves, confirmed.as_ref()));
        let delay = match nodes.patch(&node, &PatchParams::default(), &patch).await {
            Ok(_) => RESYNC_PERIOD,
            Err(error) => {
                tracing::debug!(%error, "failed to label the node, retrying");
                RETRY_INTERVAL
            }
        };

        let listeners_changed = confirmed.as_mut().map(|confirmed| confirmed.listeners.changed());
        tokio::select! {
            biased;
            Some(Ok(())) = OptionFuture::from(listeners_changed) => {}
            () = tokio::time::sleep(delay) => {}
        }
    }
}

/// Returns the merge patch for the Node. Without confirmations, it removes their annotations.
fn node_patch(serves: bool, confirmed: Option<&Confirmations>) -> Value {
    let mut ids = None;
    let mut build = None;
    if let Some(confirmed) = confirmed {
        let listeners: Vec<String> = confirmed.listeners.borrow().iter().cloned().collect();
        ids = Some(listeners.join(","));
        build = confirmed.build.as_ref();
    }

    let annotations = json!({CONFIRMED_ANNOTATION: ids, CONFIRMED_BY_ANNOTATION: build});
    json!({"metadata": {"labels": {INGRESS_LABEL: serves.to_string()}, "annotations": annotations}})
}

fn confirmed_listeners(node: &Node) -> Option<BTreeSet<String>> {
    let ids = node.annotations().get(CONFIRMED_ANNOTATION)?;
    Some(ids.split_terminator(',').map(str::to_owned).collect())
}

/// A node that serves Ingresses.
#[derive(Clone, PartialEq)]
struct IngressNode {
    is_control_plane: bool,
    peer: Peer,
}

fn ingress_node(node: &Node) -> Option<IngressNode> {
    let status = node.status.as_ref()?;
    let mut peer = Peer::default();
    peer.addresses = endpoint_addresses(status).collect();
    peer.ready = is_node_ready(status);
    peer.confirmed_listeners = confirmed_listeners(node);
    Some(IngressNode { is_control_plane: node.labels().contains_key(CONTROL_PLANE_LABEL), peer })
}

/// Tracks the ingress proxies of all nodes. Runs on each control plane node.
pub(super) struct IngressNodeTracker {
    pub(super) node: String,
    pub(super) addresses: Vec<IpAddr>,
    /// Whether the cluster has several control plane nodes, which requires leader election.
    pub(super) is_ha: bool,
    pub(super) shares_secrets: bool,
    pub(super) peers: watch::Sender<Peers>,
    pub(super) worker_access: watch::Sender<WorkerAccess>,
}

/// The access to Secrets and ConfigMaps that this control plane node has to give to the workers' ingress proxies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkerAccess {
    /// This node is not the leader, or has not listed the nodes yet, and leaves the Roles alone.
    Unmanaged,
    /// A worker serves Ingresses.
    Granted,
    /// No worker serves Ingresses.
    Revoked,
}

impl IngressNodeTracker {
    pub(super) async fn run(self, admin: Client, shutdown: CancellationToken) -> Result<(), Failure> {
        // A single control plane node leads without an election.
        let (elected, is_elected) = watch::channel(!self.is_ha);
        let watch_nodes = shutdown.run_until_cancelled(self.watch_nodes(admin.clone(), is_elected));
        let (_, outcome) = tokio::join!(watch_nodes, self.elect(&admin, &elected, &shutdown));
        outcome
    }

    /// Publishes the peers whenever a node or the leadership changes. Never returns.
    async fn watch_nodes(&self, admin: Client, mut is_elected: watch::Receiver<bool>) {
        let source = Source::all::<Node>(admin, seed_for(&self.node));
        let mut node_cache = WatchedMap::of(source.labels(format!("{INGRESS_LABEL}=true")), ingress_node);

        // Nothing is published before the nodes have been listed.
        let mut members = None;
        loop {
            tokio::select! {
                all = node_cache.changed(None) => members = Some(all.clone()),
                _ = is_elected.changed() => {}
            }
            if let Some(members) = &members {
                self.publish(members, *is_elected.borrow());
            }
        }
    }

    /// Stands for election until `shutdown`, again after each lost Lease.
    async fn elect(
        &self,
        admin: &Client,
        elected: &watch::Sender<bool>,
        shutdown: &CancellationToken,
    ) -> Result<(), Failure> {
        while self.is_ha && !shutdown.is_cancelled() {
            let config = ElectionConfig::new(LEASE_NAME, &self.node);
            leader::run(
                admin.clone(),
                config,
                shutdown.clone(),
                move |leadership: CancellationToken| async move {
                    elected.send_replace(true);
                    leadership.cancelled().await;
                },
            )
            .await?;
            elected.send_replace(false);
        }
        Ok(())
    }

    fn peer(&self, member: &IngressNode) -> Peer {
        let mut peer = member.peer.clone();
        // A worker that may not read Secrets could never confirm an HTTPS listener, so Gateways do not wait for it.
        if !member.is_control_plane && !self.shares_secrets {
            peer.confirmed_listeners = None;
        }
        peer
    }

    fn publish(&self, members: &BTreeMap<String, IngressNode>, is_elected: bool) {
        let mut peers = Peers::default();
        peers.leads = is_elected;

        let mut has_workers = false;
        for (node, member) in members {
            if *node != self.node {
                peers.nodes.insert(node.clone(), self.peer(member));
                has_workers |= !member.is_control_plane;
            }
        }

        // The local proxy is running, whatever its Node says.
        let mut local = Peer::default();
        local.addresses = self.addresses.clone();
        local.ready = true;
        peers.nodes.insert(self.node.clone(), local);

        let access = if !is_elected {
            WorkerAccess::Unmanaged
        } else if has_workers {
            WorkerAccess::Granted
        } else {
            WorkerAccess::Revoked
        };
        send_if_changed(&self.worker_access, access);
        send_if_changed(&self.peers, peers);
    }
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let has_changed = *current != value;
        *current = value;
        has_changed
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_confirmations_round_trip_and_name_their_build() {
        let ids = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        let confirmed = Confirmations { listeners: watch::channel(ids.clone()).1, build: Some("new".into()) };
        let node: Node = serde_json::from_value(node_patch(true, Some(&confirmed))).unwrap();

        assert_eq!(confirmed_listeners(&node), Some(ids));
        assert_eq!(node.annotations()[CONFIRMED_BY_ANNOTATION], "new");
    }
}
