//! Detects third-party nftables chains that can drop pod traffic.

use kube_node_seam::{Error, Result};

use super::FirewallState;
use crate::network::family::IpFamily;
use crate::network::netlink::{NetlinkSubsystem, NetnsSocket};
use crate::network::nft::{self, BaseChain, NetfilterHook};

/// The host firewalls detected in nftables.
#[derive(Debug, Default)]
pub(super) struct DetectedFirewalls {
    /// The IP families in which iptables-nft has a `filter` table.
    pub(super) iptables: Vec<IpFamily>,
    /// Whether a firewalld zone includes the pod interfaces, or `None` if firewalld is not running.
    pub(super) firewalld: Option<bool>,
    /// Other chains with a drop policy and no rule for the pod interfaces.
    pub(super) drop_chains: Vec<DropPolicyChain>,
}

/// An nftables base chain with `policy drop`.
#[derive(Debug)]
pub(super) struct DropPolicyChain(BaseChain);

fn socket() -> Result<NetnsSocket> {
    NetnsSocket::open(None, NetlinkSubsystem::Netfilter).map_err(Error::io("open a netfilter socket"))
}

/// Returns the nftables generation ID, which changes with every ruleset update.
pub(super) fn generation() -> Result<u32> {
    nft::generation(&socket()?).map_err(Error::io("read the generation of nftables"))
}

/// Returns whether firewalld filters forwarded packets in the network namespace of `socket`.
pub(in crate::network) fn has_firewalld(socket: &NetnsSocket) -> bool {
    nft::chains(socket).is_ok_and(|chains| {
        chains.iter().any(|chain| chain.table == "firewalld" && chain.hook == NetfilterHook::Forward)
    })
}

impl DetectedFirewalls {
    pub(super) fn read(prefix: &str) -> Result<Self> {
        let socket = socket()?;
        let read = || {
            let chains = nft::chains(&socket)?;
            let mut tables = Self::default();
            let mentions_prefix = |chain: &BaseChain| {
                nft::has_rule_comparing(&socket, chain.family, &chain.table, prefix.as_bytes())
            };
            for chain in chains {
                match (chain.table.as_str(), chain.name.as_str()) {
                    ("filter", "INPUT" | "FORWARD" | "OUTPUT") if chain.family == nft::IPV4 => {
                        tables.iptables.push(IpFamily::V4)
                    }
                    ("filter", "INPUT" | "FORWARD" | "OUTPUT") if chain.family == nft::IPV6 => {
                        tables.iptables.push(IpFamily::V6)
                    }
                    ("firewalld", "filter_INPUT") => tables.firewalld = Some(mentions_prefix(&chain)?),
                    _ if chain.has_drop_policy && !mentions_prefix(&chain)? => {
                        tables.drop_chains.push(DropPolicyChain(chain))
                    }
                    _ => {}
                }
            }
            Ok(tables)
        };
        read().map_err(Error::io("list the chains of nftables"))
    }
}

impl DropPolicyChain {
    pub(super) fn is_ipv6(&self) -> bool {
        self.0.family == nft::IPV6
    }

    pub(super) fn finding(&self, prefix: &str) -> FirewallState {
        let BaseChain { family, table, name, hook, .. } = &self.0;
        let family = match *family {
            nft::IPV4 => "ip",
            nft::IPV6 => "ip6",
            _ => "inet",
        };
        let chain = format!("{family} {table} {name}");
        let keys: &[&str] = match hook {
            NetfilterHook::Input => &["iifname"],
            NetfilterHook::Forward => &["iifname", "oifname"],
            _ => &["oifname"],
        };
        let commands = keys.iter().map(|key| format!("nft 'insert rule {chain} {key} \"{prefix}*\" accept'"));
        let remedy = commands.collect::<Vec<_>>().join("; ");
        FirewallState::Blocked {
            firewall: format!("the nftables chain {chain}"),
            can_open: false,
            cause: String::new(),
            remedy,
        }
    }
}
