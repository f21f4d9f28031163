//! Observes the kernel's state for one IP family, plans, and applies the difference. Blocks on netlink.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use kube_node_seam::{Error, Result};

use super::entry::{ForwardingEntry, ForwardingEntryChange, TunnelDevice, diff_entries};
use super::health::HealthByNode;
use super::kernel::{ChangeOutcome, RtnetlinkClient};
use super::machine::{MeshPeer, MeshPeers};
use super::plan::{DesiredRoutes, NodeIpReachability, Observed, plan};
use super::rules::{MeshNftTable, rules};
use super::wireguard::{PrivateKey, PublicKey, WireGuardClient};
use super::{MeshConfig, Mode, RouteSyncResult};
use crate::network::family::IpFamily;
use crate::network::firewall::has_firewalld;
use crate::network::netlink::{NetlinkSubsystem, NetnsSocket};

/// The standard Ethernet MTU.
pub(super) const ETHERNET_MTU: u32 = 1500;

/// The outcome of one sync of one IP family.
#[derive(Debug, Default)]
pub(super) struct SyncOutcome {
    pub(super) plan: DesiredRoutes,
    pub(super) result: RouteSyncResult,
    /// The public key of the WireGuard interface, if it is set up.
    pub(super) public_key: Option<PublicKey>,
    /// The first change that failed. All others were still applied.
    pub(super) failure: Option<Error>,
}

pub(super) struct Reconciler<'a> {
    config: &'a MeshConfig,
    family: IpFamily,
    table: &'a MeshNftTable,
    kernel: RtnetlinkClient,
}

impl<'a> Reconciler<'a> {
    pub(super) fn open(config: &'a MeshConfig, family: IpFamily, table: &'a MeshNftTable) -> Result<Self> {
        Ok(Self {
            config,
            family,
            table,
            kernel: RtnetlinkClient::open(config.host_netns.as_deref(), family)?,
        })
    }

    pub(super) fn run(&self, peers: &MeshPeers, health: HealthByNode) -> Result<SyncOutcome> {
        let plan = self.plan(peers, &self.observe(peers, health)?);
        let result = RouteSyncResult { refused: plan.refused.clone(), ..RouteSyncResult::default() };
        let mut outcome = SyncOutcome { plan, result, ..SyncOutcome::default() };
        // If the tunnel fails, direct routes are still programmed.
        let tunnel = self.sync_tunnel(peers, &mut outcome).unwrap_or_else(|error| {
            outcome.failure = Some(error);
            None
        });
        if self.config.mode == Mode::WireGuard && tunnel.is_none() {
            // The routes of an earlier mode must go even though nothing replaces them.
            outcome.plan.entries.clear();
        }
        self.sync_entries(tunnel, &mut outcome)?;
        Ok(outcome)
    }

    fn observe(&self, peers: &MeshPeers, health: HealthByNode) -> Result<Observed> {
        let (mtu, link) = match peers.get(&self.config.node_name) {
            Some(own) => (self.kernel.mtu_at(own.address)?, self.kernel.link_at(own.address)?),
            None => (None, None),
        };
        let vxlan = self.kernel.tunnel_index(&self.config.vxlan_name(self.family))?;
        let ranges = peers.values().flat_map(|peer| &peer.ranges).copied().collect();
        let (entries, foreign) = self.kernel.list_entries(vxlan, &ranges)?;
        let filters_direct = peers.len() > 1
            && NetnsSocket::open(self.config.host_netns.as_deref(), NetlinkSubsystem::Netfilter)
                .is_ok_and(|socket| has_firewalld(&socket));
        Ok(Observed { mtu: mtu.unwrap_or(ETHERNET_MTU), link, filters_direct, health, entries, foreign })
    }

    fn plan(&self, peers: &MeshPeers, observed: &Observed) -> DesiredRoutes {
        let mut noarp_links = BTreeMap::new();
        plan(self.config, peers, observed, |address| match self.kernel.reachability(address) {
            NodeIpReachability::OnLink(link)
                if *noarp_links.entry(link).or_insert_with(|| self.kernel.is_noarp(link)) =>
            {
                NodeIpReachability::PointToPoint(link)
            }
            reachability => reachability,
        })
    }

    /// Sets up the desired tunnel, removes any other, and returns the tunnel's interface index.
    fn sync_tunnel(&self, peers: &MeshPeers, outcome: &mut SyncOutcome) -> Result<Option<u32>> {
        let own = peers.get(&self.config.node_name);
        // The rules come first, because a tunnel is unsafe without them. Those against cleartext stay while the
        // Node is missing, since its pods may still run.
        if own.is_some() || self.config.mode != Mode::WireGuard {
            self.table.apply(self.config, self.family, rules(self.config, peers, &outcome.plan))?;
        }
        let desired = outcome.plan.tunnel.clone();
        let vxlan = desired.as_ref().filter(|tunnel| matches!(tunnel, TunnelDevice::Vxlan(_)));
        let vxlan = self.kernel.reconcile_tunnel(&self.config.vxlan_name(self.family), vxlan)?;
        match (own, &desired) {
            (Some(own), Some(device @ TunnelDevice::WireGuard { .. })) => {
                self.sync_wireguard(own, device, outcome)
            }
            _ => self.kernel.reconcile_tunnel(&self.config.wireguard_name(self.family), None).map(|_| vxlan),
        }
    }

    fn sync_wireguard(
        &self,
        own: &MeshPeer,
        device: &TunnelDevice,
        outcome: &mut SyncOutcome,
    ) -> Result<Option<u32>> {
        let client = WireGuardClient::open(self.config.host_netns.as_deref())?;
        let dir = self
            .config
            .state_dir
            .as_deref()
            .ok_or_else(|| Error::Invalid("state_dir is not set".to_owned()))?;
        let key = PrivateKey::load_or_create(dir, &own.uid)?;
        let name = self.config.wireguard_name(self.family);
        let port = self.config.tunnel_port(self.family);
        let index = self.kernel.reconcile_tunnel(&name, Some(device))?;
        outcome.public_key = client.configure(&name, &key, port, &outcome.plan.wireguard_peers)?;
        Ok(index)
    }

    fn sync_entries(&self, tunnel: Option<u32>, outcome: &mut SyncOutcome) -> Result<()> {
        let SyncOutcome { plan, result, failure, .. } = outcome;
        let desired: BTreeSet<_> = plan.entries.iter().filter_map(ForwardingEntry::pod_cidr).collect();
        // The entries are listed again because a tunnel that was replaced has taken its own along.
        let (present, foreign) = self.kernel.list_entries(tunnel, &desired)?;
        for step in diff_entries(&plan.entries, &present) {
            match self.kernel.apply_change(step, tunnel, &foreign) {
                Ok(ChangeOutcome::Applied) if matches!(step, ForwardingEntryChange::Remove(_)) => {
                    result.removed += 1
                }
                Ok(ChangeOutcome::Applied) => result.added += 1,
                Ok(ChangeOutcome::ForeignRoute) => match step.pod_cidr() {
                    Some(IpNet::V4(range)) => result.foreign.push(range),
                    Some(IpNet::V6(range)) => result.foreign_ipv6.push(range),
                    None => {}
                },
                // One node's failure must not cut off the others.
                Err(error) => {
                    failure.get_or_insert(error);
                }
            }
        }
        Ok(())
    }
}
