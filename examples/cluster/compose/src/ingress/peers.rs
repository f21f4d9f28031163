//! Tracks which nodes serve Ingresses, and elects the control plane node that writes Ingress statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::{Failure, objects};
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

use crate::endpoint_address::is_valid_endpoint_address;
use crate::node::CONTROL_PLANE_LABEL;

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
        let patched = nodes.patch(&node, &PatchParams::default(), &patch).await;
        let failed = patched
            .inspect_err(|error| tracing::debug!(%error, "failed to label the node, retrying"))
            .is_err();
        tokio::select! {
            biased;
            Some(Ok(())) = OptionFuture::from(confirmed.as_mut().map(|it| it.listeners.changed())) => {}
            () = tokio::time::sleep(if failed { RETRY_INTERVAL } else { RESYNC_PERIOD }) => {}
        }
    }
}

fn node_patch(serves: bool, confirmed: Option<&Confirmations>) -> Value {
    let ids = confirmed.map(|it| Vec::from_iter(it.listeners.borrow().clone()).join(","));
    let build = confirmed.and_then(|it| it.build.as_ref());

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
    let internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
    peer.addresses = internal
        .filter_map(|address| address.address.parse().ok())
        .filter(|ip| is_valid_endpoint_address(*ip))
        .collect();
    peer.ready = status
        .conditions
        .iter()
        .flatten()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True");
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
    /// Publishes whether any worker node serves Ingresses. `None` unless this node is the leader.
    pub(super) has_workers: watch::Sender<Option<bool>>,
}

impl IngressNodeTracker {
    pub(super) async fn run(self, admin: Client, shutdown: CancellationToken) -> Result<(), Failure> {
        let (elected, mut is_elected) = watch::channel(!self.is_ha);
        let source = Source::all::<Node>(admin.clone(), seed_for(&self.node));
        let mut node_cache = WatchedMap::of(source.labels(format!("{INGRESS_LABEL}=true")), ingress_node);
        let mut members = None;
        let watch_nodes = async {
            loop {
                tokio::select! {
                    all = node_cache.changed(None) => members = Some(all.clone()),
                    _ = is_elected.changed() => {}
                }
                members.iter().for_each(|members| self.publish(members, *is_elected.borrow()));
            }
        };
        let elect = async {
            while self.is_ha && !shutdown.is_cancelled() {
                let elected = &elected;
                let lead = move |leadership: CancellationToken| async move {
                    elected.send_replace(true);
                    leadership.cancelled().await;
                };
                leader::run(
                    admin.clone(),
                    ElectionConfig::new(LEASE_NAME, &self.node),
                    shutdown.clone(),
                    lead,
                )
                .await?;
                elected.send_replace(false);
            }
            Ok(())
        };
        tokio::join!(shutdown.run_until_cancelled(watch_nodes), elect).1
    }

    /// A worker that may not read Secrets could never confirm an HTTPS listener, so Gateways do not wait for it.
    fn peer(&self, member: &IngressNode) -> Peer {
        let mut peer = member.peer.clone();
        peer.confirmed_listeners.take_if(|_| !member.is_control_plane && !self.shares_secrets);
        peer
    }

    fn publish(&self, members: &BTreeMap<String, IngressNode>, is_elected: bool) {
        let others = || members.iter().filter(|(node, _)| **node != self.node);
        let mut peers = Peers::default();
        let mut local = Peer::default();
        local.addresses = self.addresses.clone();
        local.ready = true;
        peers.leads = is_elected;
        peers.nodes = others()
            .map(|(node, member)| (node.clone(), self.peer(member)))
            .chain([(self.node.clone(), local)])
            .collect();
        let has_workers = peers.leads.then(|| others().any(|(_, member)| !member.is_control_plane));
        self.has_workers.send_if_modified(|current| std::mem::replace(current, has_workers) != has_workers);
        self.peers.send_if_modified(|current| std::mem::replace(current, peers) != *current);
    }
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
