//! Detects third-party nftables chains that can drop pod traffic.

use kube_node_seam::{Error, Result};

use super::{FirewallConfig, FirewallState};
use crate::network::family::IpFamily;
use crate::network::netlink::{NetlinkSubsystem, NetnsSocket};
use crate::network::nft::{self, BaseChain, NetfilterHook, TableRules};

/// The host firewalls detected in nftables.
#[derive(Debug, Default)]
pub(super) struct DetectedFirewalls {
    /// The IP families in which iptables-nft has a `filter` table.
    pub(super) iptables: Vec<IpFamily>,
    /// The rules of firewalld, if it is running.
    pub(super) firewalld: Option<TableRules>,
    /// The other chains with a drop policy.
    pub(super) drop_chains: Vec<DropPolicyChain>,
}

/// An nftables base chain with `policy drop`.
#[derive(Debug)]
pub(super) struct DropPolicyChain {
    chain: BaseChain,
    table_rules: TableRules,
}

fn socket() -> Result<NetnsSocket> {
    NetnsSocket::open(None, NetlinkSubsystem::Netfilter).map_err(Error::io("open a netfilter socket"))
}

/// Returns the nftables generation ID, which changes with every ruleset update.
pub(super) fn generation() -> Result<u32> {
    nft::generation(&socket()?).map_err(Error::io("read the generation of nftables"))
}

/// Returns whether firewalld filters forwarded packets in the network namespace of `socket`.
pub(in crate::network) fn has_firewalld(socket: &NetnsSocket) -> bool {
    match nft::chains(socket) {
        Ok(chains) => {
            chains.iter().any(|chain| chain.table == "firewalld" && chain.hook == NetfilterHook::Forward)
        }
        Err(error) => {
            tracing::debug!(%error, "failed to list the nftables chains, assuming that firewalld is not running");
            false
        }
    }
}

impl DetectedFirewalls {
    pub(super) fn read(config: &FirewallConfig) -> Result<Self> {
        Self::read_from(&socket()?, config).map_err(Error::io("list the chains of nftables"))
    }

    fn read_from(socket: &NetnsSocket, config: &FirewallConfig) -> std::io::Result<Self> {
        let mut found = Self::default();
        for chain in nft::chains(socket)? {
            // iptables-nft keeps its chains under these names.
            let is_iptables =
                chain.table == "filter" && matches!(chain.name.as_str(), "INPUT" | "FORWARD" | "OUTPUT");
            if is_iptables && chain.family == nft::IPV4 {
                found.iptables.push(IpFamily::V4);
            } else if is_iptables && chain.family == nft::IPV6 {
                found.iptables.push(IpFamily::V6);
            } else if chain.table == "firewalld" && chain.name == "filter_INPUT" {
                found.firewalld = Some(TableRules::read(socket, &chain)?);
            } else if chain.has_drop_policy && (config.ipv6 || chain.family != nft::IPV6) {
                let table_rules = TableRules::read(socket, &chain)?;
                found.drop_chains.push(DropPolicyChain { chain, table_rules });
            }
        }
        Ok(found)
    }
}

impl DropPolicyChain {
    pub(super) fn state(&self, config: &FirewallConfig) -> FirewallState {
        let BaseChain { family, table, name, hook, .. } = &self.chain;
        let family = match *family {
            nft::IPV4 => "ip",
            nft::IPV6 => "ip6",
            _ => "inet",
        };
        let chain = format!("{family} {table} {name}");
        let firewall = format!("the nftables chain {chain}");

        let prefix = &config.interface_prefix;
        let mark = config.mark();
        let is_output = *hook == NetfilterHook::Output;
        if !is_output && self.table_rules.compares(&mark.to_ne_bytes()) {
            return FirewallState::Open {
                firewall,
                rules: format!("its table has a rule for the mark {mark:#x}"),
            };
        }
        if self.table_rules.compares(prefix.as_bytes()) {
            return FirewallState::Open { firewall, rules: format!("its table has a rule for {prefix}*") };
        }

        let condition = if is_output {
            format!("oifname \"{prefix}*\"")
        } else {
            format!("meta mark & {mark:#x} == {mark:#x}")
        };
        let remedy = format!("nft 'insert rule {chain} {condition} accept'");
        FirewallState::Blocked { firewall, can_open: false, cause: String::new(), remedy }
    }
}
