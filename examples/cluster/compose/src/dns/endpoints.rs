//! Where cluster DNS is served, as the cluster's Service has it: each node asks its own server, and one that has none any other.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube_ctrl_informer::{Known, Source, seed_for};
use serde_json::{Value, json};

use crate::node::is_node_address;
use crate::{Failure, objects};

/// The label of nodes whose machine serves cluster DNS, with the port.
pub(super) const LABEL: &str = "cluster.local/dns-port";
const NAME: &str = "kube-dns-node";
/// More addresses than this no slice may have; the nodes beyond it ask others' servers.
const MAX_ENDPOINTS: usize = 1000;
const RETRY: Duration = Duration::from_secs(5);
/// After this time a slice that somebody has changed or deleted is put right.
const RESYNC: Duration = Duration::from_secs(30);

/// The machines that serve cluster DNS, by their nodes' names, and whether they are ready.
type Machines = BTreeMap<String, (SocketAddr, bool)>;

/// Writes down who serves cluster DNS: this machine, which serves before its node is there, and all others that are known.
#[derive(Clone, Debug)]
pub(super) struct Endpoints {
    own: (String, IpAddr),
    /// The same on every node.
    port: u16,
}

impl Endpoints {
    /// This machine alone.
    pub(super) fn new(node: String, address: SocketAddr) -> Self {
        Self { own: (node, address.ip()), port: address.port() }
    }

    /// Writes down this machine where nothing is written yet. What an earlier start wrote stays until all are [known](Self::follow), as others
    /// go on serving meanwhile.
    pub(super) async fn begin(&self, client: &Client) -> Result<(), Failure> {
        let slices = objects::namespaced::<EndpointSlice>(client, "kube-system");
        objects::ensure(&slices, self.slice(&Machines::new())).await
    }

    /// Writes down who there is.
    async fn write(&self, client: &Client, known: &Machines) -> Result<(), Failure> {
        let (slices, slice) =
            (objects::namespaced::<EndpointSlice>(client, "kube-system"), self.slice(known));
        let is_current = |stored: &DynamicObject| {
            ["endpoints", "ports"].iter().all(|field| stored.data[field] == slice[field])
        };
        match slices.get_opt(NAME).await? {
            Some(stored) if is_current(&stored) => Ok(()),
            Some(_) => {
                Ok(slices.patch(NAME, &PatchParams::default(), &Patch::Merge(slice)).await.map(drop)?)
            }
            None => objects::create(&slices, slice).await.map(drop),
        }
    }

    fn slice(&self, known: &Machines) -> Value {
        let (own, address) = &self.own;
        let others = known.iter().filter(|(node, (other, _))| {
            *node != own && other.is_ipv4() == address.is_ipv4() && other.port() == self.port
        });
        let others = others.map(|(node, (address, ready))| (node, address.ip(), *ready));
        let endpoint = |(node, address, ready): (&String, IpAddr, bool)| {
            json!({"addresses": [address], "nodeName": node, "conditions": {"ready": ready},
                "hints": {"forNodes": [{"name": node}]}})
        };
        let mut all: Vec<_> = [(own, *address, true)].into_iter().chain(others).take(MAX_ENDPOINTS).collect();
        // Every machine of the control plane writes it, and all in the same order.
        all.sort_unstable();
        let endpoints: Vec<_> = all.into_iter().map(endpoint).collect();
        json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": if address.is_ipv4() { "IPv4" } else { "IPv6" },
            "metadata": {"name": NAME, "labels": {"kubernetes.io/service-name": "kube-dns",
                "endpointslice.kubernetes.io/managed-by": "cluster"}},
            "endpoints": endpoints,
            "ports": [{"name": "dns", "port": self.port, "protocol": "UDP"}, {"name": "dns-tcp", "port": self.port, "protocol": "TCP"}]})
    }

    /// Writes it down anew whenever nodes with a server of their own come, change or go.
    pub(super) async fn follow(self, client: Client) {
        let source = Source::all::<Node>(client.clone(), seed_for(&self.own.0)).labels(LABEL);
        let (mut nodes, mut again) = (Known::of(source, server), None);
        loop {
            let written = self.write(&client, nodes.changed(again).await).await;
            again = Some(if written.is_err() { RETRY } else { RESYNC });
            if let Err(error) = written {
                tracing::warn!(%error, "failed to record the cluster DNS servers, retrying");
            }
        }
    }
}

/// The address of a node's server, which is its primary one, and whether the node is ready.
fn server(node: &Node) -> Option<(SocketAddr, bool)> {
    let port = node.metadata.labels.as_ref()?.get(LABEL)?.parse().ok()?;
    let status = node.status.as_ref()?;
    let internal = status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP");
    let mut addresses = internal.filter_map(|address| address.address.parse::<IpAddr>().ok());
    let address = SocketAddr::new(addresses.find(|address| is_node_address(*address))?, port);
    let mut conditions = status.conditions.iter().flatten();
    Some((address, conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10));

    fn machine(
        (name, port, address, ready): (&str, &str, &str, &str),
    ) -> Option<(String, (SocketAddr, bool))> {
        let node = json!({"metadata": {"name": name, "labels": {LABEL: port}}, "status": {
            "addresses": [{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address}],
            "conditions": [{"type": "Ready", "status": ready}]}});
        Some((name.to_owned(), server(&serde_json::from_value(node).unwrap())?))
    }

    #[track_caller]
    fn check(nodes: &[(&str, &str, &str, &str)], expected: &[(&str, &str, bool)]) {
        let known = nodes.iter().copied().filter_map(machine).collect();
        let slice = Endpoints::new("one".into(), (OWN, 10053).into()).slice(&known);
        let endpoint = |(name, address, ready): &(&str, &str, bool)| json!({"addresses": [address], "nodeName": name, "conditions": {"ready": ready}, "hints": {"forNodes": [{"name": name}]}});
        assert_eq!(slice["endpoints"], expected.iter().map(endpoint).collect::<Value>());
    }

    #[test]
    fn every_node_that_serves_is_named_for_itself() {
        let own = ("one", "192.0.2.10", true);
        check(&[], &[own]);
        // The node of this machine changes nothing: it serves, or nobody would write this.
        let known = ("one", "10053", "192.0.2.10", "Unknown");
        for (ready, is_ready) in [("True", true), ("Unknown", false)] {
            check(&[known, ("two", "10053", "192.0.2.11", ready)], &[own, ("two", "192.0.2.11", is_ready)]);
        }
        for (port, address) in
            [("53", "192.0.2.12"), ("10053", "127.0.0.1"), ("10053", "169.254.0.7"), ("10053", "fd00::7")]
        {
            check(&[("three", port, address, "True")], &[own]);
        }
    }
}
