//! Performs one reconciliation of the routes between nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kube_node_seam::{Error, Result};

use super::entry::{ForwardingEntry, ForwardingEntryChange, VxlanDevice, diff_entries};
use super::kernel::{RtnetlinkClient, VxlanLookupResult};
use super::machine::MeshPeers;
use super::plan::{NodeIpReachability, plan, pod_mtu};
use super::rules::{MeshNftTable, rules};
use super::{MeshConfig, MeshNode, Mode};
use crate::network::family::IpFamily;

/// The standard Ethernet MTU.
const ETHERNET_MTU: u32 = 1500;

/// The outcome of one route sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteSyncResult {
    /// The number of routes, neighbour entries and FDB entries that were added or changed.
    pub added: usize,
    /// The number of routes, neighbour entries and FDB entries that were removed.
    pub removed: usize,
    /// The IPv4 pod CIDRs that already have a route from another component, which was left unchanged.
    pub foreign: Vec<Ipv4Net>,
    /// The IPv6 pod CIDRs that already have a route from another component.
    pub foreign_ipv6: Vec<Ipv6Net>,
    /// The pod CIDRs that failed validation, each with the reason.
    pub refused: Vec<String>,
}

/// Programs the routes to pods on other nodes.
#[derive(Clone, Debug)]
pub struct Router {
    config: Arc<MeshConfig>,
    /// The nftables table state for each IP family.
    tables: Arc<[MeshNftTable; 2]>,
}

impl Router {
    /// Creates a router. Nothing is changed until [`apply`](Self::apply) is called.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the configuration is invalid.
    pub fn new(config: MeshConfig) -> Result<Self> {
        config.validate()?;
        Ok(Self { config: Arc::new(config), tables: Arc::default() })
    }

    /// Reconciles the IPv4 routes to the pods of exactly these nodes, which must include the local node under
    /// its name. Idempotent.
    ///
    /// # Errors
    /// Returns the first kernel error. All other changes are still applied.
    pub async fn apply(&self, machines: &BTreeMap<String, MeshNode>) -> Result<RouteSyncResult> {
        let peers = machines.iter().map(|(name, machine)| (name.clone(), machine.into()));
        self.apply_family(IpFamily::V4, peers.collect()).await
    }

    pub(super) async fn apply_family(&self, family: IpFamily, peers: MeshPeers) -> Result<RouteSyncResult> {
        self.run_blocking(family, move |config, table| reconcile(config, family, table, &peers)).await
    }

    /// Removes all mesh routes, tunnels and rules, including those created by earlier processes.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change.
    pub async fn cleanup(&self) -> Result<()> {
        for family in IpFamily::BOTH {
            let remove = move |config: &MeshConfig, table: &MeshNftTable| {
                reconcile(config, family, table, &MeshPeers::new())?;
                table.remove(config, family)
            };
            self.run_blocking(family, remove).await?;
        }
        Ok(())
    }

    /// Runs a blocking netlink operation on tokio's blocking thread pool.
    async fn run_blocking<T: Send + 'static>(
        &self,
        family: IpFamily,
        task: impl FnOnce(&MeshConfig, &MeshNftTable) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self { config, tables } = self.clone();
        let done = tokio::task::spawn_blocking(move || task(&config, &tables[family as usize])).await;
        done.map_err(|error| Error::Failed(format!("update the routes between nodes: {error}")))?
    }

    /// Returns the pod MTU, in bytes, that fits every path from the node with this address to other nodes.
    ///
    /// # Errors
    /// Fails if the netlink query fails.
    pub fn pod_mtu(&self, address: IpAddr) -> Result<u32> {
        if address.is_loopback() || self.config.mode == Mode::None {
            return Ok(ETHERNET_MTU);
        }
        let family = IpFamily::from_address(address);
        let link = RtnetlinkClient::open(self.config.host_netns.as_deref(), family)?.mtu_at(address)?;
        Ok(pod_mtu(self.config.mode, family, link.unwrap_or(ETHERNET_MTU)))
    }
}

fn reconcile(
    config: &MeshConfig,
    family: IpFamily,
    table: &MeshNftTable,
    peers: &MeshPeers,
) -> Result<RouteSyncResult> {
    let kernel = RtnetlinkClient::open(config.host_netns.as_deref(), family)?;
    let own = peers.get(&config.node_name).map(|own| kernel.mtu_at(own.address)).transpose()?;
    let mut noarp_links = BTreeMap::new();
    let reachability = |address| match kernel.reachability(address) {
        NodeIpReachability::OnLink(link)
            if *noarp_links.entry(link).or_insert_with(|| kernel.is_noarp(link)) =>
        {
            NodeIpReachability::PointToPoint(link)
        }
        reachability => reachability,
    };
    let plan = plan(config, peers, own.flatten().unwrap_or(ETHERNET_MTU), reachability);
    // Apply the nftables rules first, because a tunnel is unsafe without them. If the tunnel fails, direct
    // routes are still programmed.
    let rules_result = table.apply(config, family, rules(config, peers, plan.tunnel.is_some()));
    let tunnel_result = rules_result
        .and_then(|()| reconcile_tunnel(&kernel, &config.tunnel_name(family), plan.tunnel.as_ref()));
    let (tunnel, mut failure) = match tunnel_result {
        Ok(tunnel) => (tunnel, None),
        Err(error) => (None, Some(error)),
    };
    let mut applied = RouteSyncResult { refused: plan.refused, ..RouteSyncResult::default() };
    let desired = plan.entries.iter().filter_map(ForwardingEntry::pod_cidr).collect();
    let (present, foreign) = kernel.list_entries(tunnel, &desired)?;
    for step in diff_entries(&plan.entries, &present) {
        match (kernel.apply_change(step, tunnel, &foreign), step) {
            (Ok(false), ForwardingEntryChange::Remove(_)) => applied.removed += 1,
            (Ok(false), _) => applied.added += 1,
            (Ok(true), _) => match step.pod_cidr() {
                Some(IpNet::V4(range)) => applied.foreign.push(range),
                Some(IpNet::V6(range)) => applied.foreign_ipv6.push(range),
                None => {}
            },
            (Err(error), _) => _ = failure.get_or_insert(error),
        }
    }
    failure.map_or(Ok(applied), Err)
}

/// Creates, keeps, replaces or removes the VXLAN interface, and returns its index if one is desired.
fn reconcile_tunnel(
    kernel: &RtnetlinkClient,
    name: &str,
    desired: Option<&VxlanDevice>,
) -> Result<Option<u32>> {
    match (kernel.find_tunnel(name)?, desired) {
        (VxlanLookupResult::Tunnel(index, found), Some(desired)) if found == *desired => {
            return Ok(Some(index));
        }
        (VxlanLookupResult::Tunnel(index, _), _) => kernel.delete_link(index)?,
        (VxlanLookupResult::Foreign, Some(_)) => {
            return Err(Error::Conflict(format!(
                "interface {name} already exists and is not a VXLAN interface"
            )));
        }
        (VxlanLookupResult::Foreign, None) | (VxlanLookupResult::Missing, _) => {}
    }
    desired.map(|tunnel| kernel.create_tunnel(name, tunnel)).transpose()
}
