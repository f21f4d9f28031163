//! Observes the kernel's state for one IP family, plans, and applies the difference. Blocks on netlink.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use kube_node_seam::{Error, Result};

use super::entry::{ForwardingEntry, ForwardingEntryChange, TunnelDevice, diff_entries};
use super::health::HealthByNode;
use super::kernel::{ChangeOutcome, KernelEntries, RtnetlinkClient};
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
        let tunnel = match self.sync_tunnel(peers, &mut outcome) {
            Ok(tunnel) => tunnel,
            Err(error) => {
                outcome.failure = Some(error);
                None
            }
        };
        if self.config.mode == Mode::WireGuard && tunnel.is_none() {
            // The routes of an earlier mode must go even though nothing replaces them.
            outcome.plan.entries.clear();
        }

        self.sync_entries(tunnel, &mut outcome)?;
        Ok(outcome)
    }

    /// Reads the kernel's state that the plan depends on.
    fn observe(&self, peers: &MeshPeers, health: HealthByNode) -> Result<Observed> {
        let mut mtu = ETHERNET_MTU;
        let mut link = None;
        if let Some(own) = peers.get(&self.config.node_name) {
            mtu = self.kernel.mtu_at(own.address)?.unwrap_or(ETHERNET_MTU);
            link = self.kernel.link_at(own.address)?;
        }

        let vxlan = self.kernel.tunnel_index(&self.config.vxlan_name(self.family))?;
        let ranges = peers.values().flat_map(|peer| &peer.ranges).copied().collect();
        let KernelEntries { entries, foreign } = self.kernel.list_entries(vxlan, &ranges)?;

        // The firewall matters only for the probes of other nodes, so a single node skips the query.
        let filters_direct = peers.len() > 1 && self.is_firewalld_running();
        Ok(Observed { mtu, link, filters_direct, health, entries, foreign })
    }

    /// Returns whether firewalld filters forwarded packets. If netfilter cannot be queried, it is assumed not to.
    fn is_firewalld_running(&self) -> bool {
        let socket = NetnsSocket::open(self.config.host_netns.as_deref(), NetlinkSubsystem::Netfilter);
        socket.is_ok_and(|socket| has_firewalld(&socket))
    }

    fn plan(&self, peers: &MeshPeers, observed: &Observed) -> DesiredRoutes {
        // Many nodes are on the same link, so each link's flags are read only once.
        let mut noarp_links = BTreeMap::new();
        plan(self.config, peers, observed, |address| {
            let reachability = self.kernel.reachability(address);
            let NodeIpReachability::OnLink(link) = reachability else { return reachability };

            let is_noarp = *noarp_links.entry(link).or_insert_with(|| self.kernel.is_noarp(link));
            if is_noarp { NodeIpReachability::PointToPoint(link) } else { reachability }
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

        // Both kinds of interface are reconciled, because an earlier mode may have left the other one.
        let desired = outcome.plan.tunnel.clone();
        let vxlan = desired.as_ref().filter(|tunnel| matches!(tunnel, TunnelDevice::Vxlan(_)));
        let vxlan_index = self.kernel.reconcile_tunnel(&self.config.vxlan_name(self.family), vxlan)?;

        if let Some(own) = own
            && let Some(device @ TunnelDevice::WireGuard { .. }) = &desired
        {
            return self.sync_wireguard(own, device, outcome);
        }
        self.kernel.reconcile_tunnel(&self.config.wireguard_name(self.family), None)?;
        Ok(vxlan_index)
    }

    /// Sets up the WireGuard interface with its key and its peers, and returns its index.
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
        let KernelEntries { entries: present, foreign } = self.kernel.list_entries(tunnel, &desired)?;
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
