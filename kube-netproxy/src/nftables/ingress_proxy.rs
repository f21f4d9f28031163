//! The base rules of the policy table that recognize the built-in ingress proxy; see [`IngressProxyRules`].
//!
//! The map `proxy-backends` sends the proxy's packets to a chain with the ports that their pod opens to it. That chain
//! ends in a reject, so that the proxy tries the next endpoint at once.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::expr::{AddressField, Expr, SCRATCH, Verdict};
use super::layout::{IPS_DST_NAT, host_order_bytes};
use crate::ruleset::IngressProxyRules;
use crate::{Family, Protocol};

pub(super) const PROXY_BACKENDS: &str = "proxy-backends";
/// The set of node addresses whose packets arrive without passing a router.
const ADJACENT_NODES: &str = "adjacent-nodes";
/// The set of the other node addresses.
const ROUTED_NODES: &str = "routed-nodes";
pub(super) const REMOTE_BACKENDS: &str = "remote-proxy-backends";

/// The proxy's TTL in the forward hook of an adjacent node, which has decremented it already.
const ADJACENT_TTL: u8 = IngressProxyRules::TTL - 1;
/// The lowest TTL of the proxy behind routers. Only the sending node keeps other traffic below it.
const MIN_ROUTED_TTL: u8 = IngressProxyRules::TTL - 16;
/// The TTL that replaces one that could pass for the proxy's.
const LOWERED_TTL: u8 = 128;
/// `IP_CT_DIR_ORIGINAL`: the packet comes from the side that opened the connection.
const IP_CT_DIR_ORIGINAL: u8 = 0;
/// The protocols of the proxy. Others are left alone, since neighbor discovery needs the same hop limit.
const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];

/// The facts about this host that the rules depend on.
#[derive(Debug)]
pub(super) struct HostNetwork {
    /// The subnets without a router in between.
    pub(super) subnets: Vec<IpNet>,
    /// Whether rules may rewrite headers, which recent kernels refuse in a user namespace.
    pub(super) may_set_ttl: bool,
}

/// Returns the sets that the base rules use, with their members in both IP families.
pub(super) fn sets(rules: &IngressProxyRules, subnets: &[IpNet]) -> [(&'static str, BTreeSet<IpAddr>); 3] {
    let is_adjacent = |ip: &IpAddr| subnets.iter().any(|subnet| subnet.contains(ip));
    let (mut adjacent, routed): (BTreeSet<_>, _) = rules.node_ips.iter().copied().partition(is_adjacent);
    adjacent.extend(&rules.tunnel_ips);

    [(ADJACENT_NODES, adjacent), (ROUTED_NODES, routed), (REMOTE_BACKENDS, rules.remote_pods.clone())]
}

/// Builds the output hook's rule, for this node's proxy.
pub(super) fn local_proxy_rule(family: Family) -> Vec<Expr> {
    vec![
        Expr::Priority(SCRATCH),
        Expr::Equal(SCRATCH, host_order_bytes(IngressProxyRules::SOCKET_PRIORITY)),
        Expr::Address(SCRATCH, family, AddressField::Destination),
        Expr::VerdictMap(SCRATCH, PROXY_BACKENDS),
    ]
}

/// Builds the forward hook's rules, for the proxies of other nodes.
pub(super) fn remote_proxy_rules(family: Family) -> Vec<Vec<Expr>> {
    let mut rules = Vec::new();
    for (nodes, min_ttl) in [(ADJACENT_NODES, ADJACENT_TTL), (ROUTED_NODES, MIN_ROUTED_TTL)] {
        for protocol in PROTOCOLS {
            let mut rule = match_high_ttl(family, protocol, min_ttl);
            rule.extend([
                Expr::Address(SCRATCH, family, AddressField::Source),
                Expr::InSet(SCRATCH, nodes),
                // The sending node has not checked the TTL of a packet to a node port or host port of this one.
                Expr::CtStatus(SCRATCH),
                Expr::Bitwise(SCRATCH, host_order_bytes(IPS_DST_NAT), host_order_bytes(0)),
                Expr::Equal(SCRATCH, host_order_bytes(0)),
                Expr::Address(SCRATCH, family, AddressField::Destination),
                Expr::VerdictMap(SCRATCH, PROXY_BACKENDS),
            ]);
            rules.push(rule);
        }
    }
    rules
}

/// Builds the postrouting hook's rules, which lower the TTL of everything that another node would take for the proxy,
/// or else drop it.
pub(super) fn lower_ttl_rules(family: Family, host: &HostNetwork) -> Vec<Vec<Expr>> {
    let action = if host.may_set_ttl {
        Expr::SetTtl(SCRATCH, family, LOWERED_TTL)
    } else {
        Expr::Verdict(Verdict::Drop)
    };

    let mut rules = Vec::new();
    for protocol in PROTOCOLS {
        let mut rule = match_high_ttl(family, protocol, MIN_ROUTED_TTL);
        rule.extend([
            Expr::Priority(SCRATCH),
            Expr::NotEqual(SCRATCH, host_order_bytes(IngressProxyRules::SOCKET_PRIORITY)),
            Expr::Address(SCRATCH, family, AddressField::Destination),
            Expr::InSet(SCRATCH, REMOTE_BACKENDS),
            action.clone(),
        ]);
        rules.push(rule);
    }
    rules
}

/// Matches the packets of a connection's client that have at least this TTL.
fn match_high_ttl(family: Family, protocol: Protocol, min_ttl: u8) -> Vec<Expr> {
    vec![
        Expr::Ttl(SCRATCH, family),
        Expr::AtLeast(SCRATCH, vec![min_ttl]),
        Expr::Protocol(SCRATCH),
        Expr::Equal(SCRATCH, vec![protocol.number()]),
        Expr::CtDirection(SCRATCH),
        Expr::Equal(SCRATCH, vec![IP_CT_DIR_ORIGINAL]),
    ]
}
