//! What others have put into nftables, as far as it can drop the packets of pods.

use kube_node_seam::{Error, Result};

use super::Finding;
use crate::network::family::Family;
use crate::network::netlink::{Part, Socket};
use crate::network::nft::{self, Chain, Hook};

/// The firewalls that nftables shows.
#[derive(Debug, Default)]
pub(super) struct Tables {
    /// The families for which iptables has its table `filter` here.
    pub(super) iptables: Vec<Family>,
    /// firewalld runs; whether one of its zones has our interfaces.
    pub(super) firewalld: Option<bool>,
    /// Other chains that drop by default and have no rule about our interfaces.
    pub(super) dropping: Vec<Dropping>,
}

/// A base chain with `policy drop`.
#[derive(Debug)]
pub(super) struct Dropping(Chain);

fn socket() -> Result<Socket> {
    Socket::open(None, Part::Netfilter).map_err(Error::io("open a netfilter socket"))
}

/// A number that changes with every change of nftables.
pub(super) fn generation() -> Result<u32> {
    nft::generation(&socket()?).map_err(Error::io("read the generation of nftables"))
}

impl Tables {
    pub(super) fn read(prefix: &str) -> Result<Self> {
        let socket = socket()?;
        let read = || {
            let (chains, mut tables) = (nft::chains(&socket)?, Self::default());
            let names = |chain: &Chain| nft::compares(&socket, chain.family, &chain.table, prefix.as_bytes());
            for chain in chains {
                match (chain.table.as_str(), chain.name.as_str()) {
                    ("filter", "INPUT" | "FORWARD" | "OUTPUT") if chain.family == nft::IPV4 => {
                        tables.iptables.push(Family::V4)
                    }
                    ("filter", "INPUT" | "FORWARD" | "OUTPUT") if chain.family == nft::IPV6 => {
                        tables.iptables.push(Family::V6)
                    }
                    ("firewalld", "filter_INPUT") => tables.firewalld = Some(names(&chain)?),
                    _ if chain.drops && !names(&chain)? => tables.dropping.push(Dropping(chain)),
                    _ => {}
                }
            }
            Ok(tables)
        };
        read().map_err(Error::io("list the chains of nftables"))
    }
}

impl Dropping {
    pub(super) fn is_ipv6(&self) -> bool {
        self.0.family == nft::IPV6
    }

    pub(super) fn finding(&self, prefix: &str) -> Finding {
        let Chain { family, table, name, hook, .. } = &self.0;
        let family = match *family {
            nft::IPV4 => "ip",
            nft::IPV6 => "ip6",
            _ => "inet",
        };
        let chain = format!("{family} {table} {name}");
        let ways: &[&str] = match hook {
            Hook::Input => &["iifname"],
            Hook::Forward => &["iifname", "oifname"],
            _ => &["oifname"],
        };
        let commands = ways.iter().map(|way| format!("nft 'insert rule {chain} {way} \"{prefix}*\" accept'"));
        let remedy = commands.collect::<Vec<_>>().join("; ");
        Finding::Blocked {
            firewall: format!("the nftables chain {chain}"),
            can_open: false,
            cause: String::new(),
            remedy,
        }
    }
}
