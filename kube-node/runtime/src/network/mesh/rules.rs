//! The nftables rules for traffic between nodes.

use std::collections::BTreeSet;

use ipnet::IpNet;
use kube_node_seam::Result;
use parking_lot::Mutex;

use super::machine::Peers;
use super::{MeshConfig, Mode};
use crate::network::family::Family;
use crate::network::filter::{self, Content, Rules};
use crate::network::link::Host;
use crate::network::nft::{self, Hook, Set};

/// The nftables table, and the chains that it may have.
const TABLE: &str = "kube-mesh";
const HOOKS: [Hook; 3] = [Hook::Input, Hook::Forward, Hook::Postrouting];
/// The set with the addresses of the cluster's machines.
const MACHINES: &str = "machines";

/// What the table has to say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    sets: Vec<Set>,
    rules: Rules,
}

/// What the table in the kernel says; `None` when that is not known.
#[derive(Debug, Default)]
pub(super) struct Table(Mutex<Option<Wanted>>);

impl Table {
    /// Sees to it that the kernel has these rules, also after somebody has removed them. Without any there is no table.
    pub(super) fn apply(&self, config: &MeshConfig, family: Family, wanted: Wanted) -> Result<()> {
        let (mut applied, host) = (self.0.lock(), host(config));
        let is_known = applied.as_ref() == Some(&wanted);
        if is_known
            && (wanted.rules.is_empty() || filter::count_rules(&host, family, TABLE)? == wanted.rules.len())
        {
            return Ok(());
        }
        *applied = None;
        if !wanted.rules.is_empty() {
            let is_used = |hook: &Hook| wanted.rules.iter().any(|(used, _)| used == hook);
            let hooks: Vec<_> = HOOKS.into_iter().filter(is_used).collect();
            filter::replace(&host, family, TABLE, &hooks, &wanted.sets, &wanted.rules)?;
        } else if let Err(error) = filter::remove(&host, family, TABLE) {
            // A kernel without nftables has no table either.
            tracing::debug!(%error, "failed to remove stale nftables rules");
        }
        *applied = Some(wanted);
        Ok(())
    }

    /// Removes the table, whoever made it.
    pub(super) fn remove(&self, config: &MeshConfig, family: Family) -> Result<()> {
        *self.0.lock() = None;
        filter::remove(&host(config), family, TABLE)
    }
}

fn host(config: &MeshConfig) -> Host {
    Host { netns: config.host_netns.clone() }
}

/// For this machine's pods: the machine's address for what they send out of the cluster, where their network does not see to that, and
/// no way of their own into a tunnel. Into that only the cluster's machines have one.
pub(super) fn rules(config: &MeshConfig, machines: &Peers, has_tunnel: bool) -> Wanted {
    let own = machines.get(&config.node_name).filter(|_| config.mode != Mode::None);
    let Some(own) = own else { return Wanted::default() };
    let family = Family::of(own.address);
    let cluster: Vec<IpNet> = match config.cluster_cidrs.as_slice() {
        [] => machines.values().flat_map(|machine| &machine.ranges).copied().collect(),
        ranges => family.ranges(ranges),
    };
    let mut wanted = Wanted::default();
    if has_tunnel {
        let addresses: BTreeSet<_> = machines.values().map(|machine| machine.address).collect();
        wanted.sets.push(Set { name: MACHINES, addresses: addresses.into_iter().collect() });
        wanted.rules = guard(family, config.port, &own.ranges, &cluster);
    }
    if config.masquerade {
        let content = Content { family, pods: own.ranges.clone(), cluster, ..Content::default() };
        wanted.rules.extend(filter::rules(&content));
    }
    wanted
}

/// Keeps pods from the tunnel's port on every machine, and everybody but the cluster's machines from this one's: who reaches it sends to any
/// pod under any address, past all network policies.
fn guard(family: Family, port: u16, own: &[IpNet], cluster: &[IpNet]) -> Rules {
    const UDP: u8 = 17;
    let mut rules = Rules::new();
    // Nearly every packet is none of these, and is let go at once.
    for hook in [Hook::Input, Hook::Forward] {
        rules.extend(nft::to_other_port(UDP, port).map(|other| (hook, [other, nft::accept()].concat())));
    }
    let from = |hook, pods: &IpNet| (hook, [nft::from(*pods), nft::discard()].concat());
    // Pods before machines: a node that says that it has the address of a pod lets nobody in.
    rules.extend(cluster.iter().chain(own).map(|pods| from(Hook::Input, pods)));
    rules.push((Hook::Input, [nft::from_none_of(family, MACHINES), nft::discard()].concat()));
    // Pods may have tunnels between them. Where a machine has an address among its pods', its own rules see to it.
    rules.extend(cluster.iter().map(|pods| (Hook::Forward, [nft::to(*pods), nft::accept()].concat())));
    rules.extend(own.iter().map(|pods| from(Hook::Forward, pods)));
    rules
}
