//! Which nodes serve Ingresses, and which machine of the control plane writes that down.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::{Failure, objects};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_ctrl_informer::leader::Candidate;
use kube_ctrl_informer::{Known, Source, leader, seed_for};
use kube_netproxy_ingress::{Peer, Peers};
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::node::{CONTROL_PLANE_LABEL, is_node_address};

/// Says `true` on the nodes that serve Ingresses, and `false` on others.
const LABEL: &str = "cluster.local/ingress";
const LEASE: &str = "cluster-ingress";
const RETRY: Duration = Duration::from_secs(2);
const RESYNC: Duration = Duration::from_secs(60);

/// Keeps a node labelled with whether it serves Ingresses, also if it registers anew. Does not return.
pub async fn label_node(client: Client, node: String, serves: bool) {
    let (nodes, patch) = (
        objects::all::<Node>(&client),
        Patch::Merge(json!({"metadata": {"labels": {LABEL: serves.to_string()}}})),
    );
    loop {
        let patched = nodes.patch(&node, &PatchParams::default(), &patch).await;
        let failed = patched
            .inspect_err(|error| tracing::debug!(%error, "failed to label the node, retrying"))
            .is_err();
        tokio::time::sleep(if failed { RETRY } else { RESYNC }).await;
    }
}

#[derive(Clone, PartialEq)]
struct Member {
    /// None on a machine of a version that knows of no peers.
    serves: Option<bool>,
    is_control_plane: bool,
    peer: Peer,
}

fn member(node: &Node) -> Option<Member> {
    let (status, mut peer) = (node.status.as_ref()?, Peer::default());
    let internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
    peer.addresses = internal
        .filter_map(|address| address.address.parse().ok())
        .filter(|ip| is_node_address(*ip))
        .collect();
    peer.ready = status
        .conditions
        .iter()
        .flatten()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let serves = node.labels().get(LABEL).map(|value| value == "true");
    Some(Member { serves, is_control_plane: node.labels().contains_key(CONTROL_PLANE_LABEL), peer })
}

/// What a machine of the control plane knows of all proxies.
pub(super) struct PeerTracker {
    pub(super) node: String,
    pub(super) addresses: Vec<IpAddr>,
    /// Whether it is one of several, which elect a leader.
    pub(super) is_ha: bool,
    pub(super) peers: watch::Sender<Peers>,
    /// Whether a worker serves; none unless this machine leads.
    pub(super) has_workers: watch::Sender<Option<bool>>,
}

impl PeerTracker {
    pub(super) async fn run(self, admin: Client, shutdown: CancellationToken) -> Result<(), Failure> {
        let (elected, mut is_elected) = watch::channel(!self.is_ha);
        let source = Source::all::<Node>(admin.clone(), seed_for(&self.node));
        let (mut known, mut members) =
            (Known::of(if self.is_ha { source } else { source.labels(LABEL) }, member), None);
        let follow = async {
            loop {
                tokio::select! {
                    all = known.changed(None) => members = Some(all.clone()),
                    _ = is_elected.changed() => {}
                }
                members.iter().for_each(|members| self.publish(members, *is_elected.borrow()));
            }
        };
        let elect = async {
            while self.is_ha && !shutdown.is_cancelled() {
                let elected = &elected;
                let lead = move |until: CancellationToken| async move {
                    elected.send_replace(true);
                    until.cancelled().await;
                };
                leader::run(admin.clone(), Candidate::new(LEASE, &self.node), shutdown.clone(), lead).await?;
                elected.send_replace(false);
            }
            Ok(())
        };
        tokio::join!(shutdown.run_until_cancelled(follow), elect).1
    }

    fn publish(&self, members: &BTreeMap<String, Member>, is_elected: bool) {
        let others = || members.iter().filter(|(node, _)| **node != self.node);
        let serving = || others().filter(|(_, member)| member.serves == Some(true));
        let (mut peers, mut own) = (Peers::default(), Peer::default());
        // During an upgrade the first machine may still write statuses as if it were alone.
        let has_older = others()
            .any(|(_, member)| member.is_control_plane && member.serves.is_none() && member.peer.ready);
        (own.addresses, own.ready, peers.leads) = (self.addresses.clone(), true, is_elected && !has_older);
        peers.nodes = serving()
            .map(|(node, member)| (node.clone(), member.peer.clone()))
            .chain([(self.node.clone(), own)])
            .collect();
        let has_workers = peers.leads.then(|| serving().any(|(_, member)| !member.is_control_plane));
        self.has_workers.send_if_modified(|known| std::mem::replace(known, has_workers) != has_workers);
        self.peers.send_if_modified(|known| std::mem::replace(known, peers) != *known);
    }
}
