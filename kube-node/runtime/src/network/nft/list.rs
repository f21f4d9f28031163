//! Queries nftables for chains, rules and the ruleset generation.

use std::io;

use netlink_packet_core::NLM_F_DUMP;

use super::{IPV4, IPV6, NetfilterHook, NftMessage, protocol_family, text};
use crate::network::family::IpFamily;
use crate::network::netlink::NetlinkSocket;

/// The netfilter protocol families `NFPROTO_UNSPEC` and `NFPROTO_INET`.
const ANY: u8 = 0;
const INET: u8 = 1;
const GET_CHAIN: u16 = 4;
const GET_RULE: u16 = 7;
const GET_GENERATION: u16 = 16;
/// The combined length of the netlink and nfnetlink headers.
const HEADERS_LEN: usize = 20;

/// An nftables base chain that filters IP packets.
#[derive(Debug)]
pub(in crate::network) struct BaseChain {
    pub(in crate::network) family: u8,
    pub(in crate::network) table: String,
    pub(in crate::network) name: String,
    pub(in crate::network) hook: NetfilterHook,
    /// Whether the chain's policy is `drop`.
    pub(in crate::network) has_drop_policy: bool,
}

/// Lists the IP base chains on the input, forward and output hooks, across all tables.
pub(in crate::network) fn chains(socket: &NetlinkSocket) -> io::Result<Vec<BaseChain>> {
    let mut found = Vec::new();
    let request = NftMessage { family: ANY, ..NftMessage::new(GET_CHAIN, Vec::new()) };
    socket.query_raw(NLM_F_DUMP, request, |message| found.extend(parse_chain(message)))?;
    Ok(found)
}

fn parse_chain(message: &[u8]) -> Option<BaseChain> {
    let family = *message.get(HEADERS_LEN - 4).filter(|family| [IPV4, IPV6, INET].contains(family))?;
    let attributes = message.get(HEADERS_LEN..)?;
    let name =
        |kind| Some(String::from_utf8_lossy(attribute(attributes, kind)?.strip_suffix(&[0])?).into_owned());
    let at = number(attribute(attributes, 4)?, 1)?;
    let hook = [NetfilterHook::Input, NetfilterHook::Forward, NetfilterHook::Output]
        .into_iter()
        .find(|hook| hook.number() == at)?;
    Some(BaseChain {
        family,
        table: name(1)?,
        name: name(3)?,
        hook,
        has_drop_policy: number(attributes, 5)? == 0,
    })
}

/// Counts a table's rules. A missing table has 0.
pub(in crate::network) fn count_rules(
    socket: &NetlinkSocket,
    family: IpFamily,
    table: &str,
) -> io::Result<usize> {
    let mut count = 0;
    for_each_rule(socket, protocol_family(family), table, |_| count += 1)?;
    Ok(count)
}

/// Returns whether any rule in the table compares against exactly `data`, as `iifname "kube*"` does with `kube`.
pub(in crate::network) fn has_rule_comparing(
    socket: &NetlinkSocket,
    family: u8,
    table: &str,
    data: &[u8],
) -> io::Result<bool> {
    let length = u16::try_from(data.len() + 4).unwrap_or(u16::MAX);
    let (value, mut found) = ([&length.to_ne_bytes()[..], &1_u16.to_ne_bytes(), data].concat(), false);
    for_each_rule(socket, family, table, |rule| {
        found |= rule.windows(value.len()).any(|window| window == value)
    })?;
    Ok(found)
}

fn for_each_rule(
    socket: &NetlinkSocket,
    family: u8,
    table: &str,
    mut on_rule: impl FnMut(&[u8]),
) -> io::Result<()> {
    let request = NftMessage { family, ..NftMessage::new(GET_RULE, vec![text(1, table)]) };
    socket.query_raw(NLM_F_DUMP, request, |message| on_rule(message.get(HEADERS_LEN..).unwrap_or_default()))
}

/// Returns the ruleset's generation ID, which every transaction changes.
pub(in crate::network) fn generation(socket: &NetlinkSocket) -> io::Result<u32> {
    let (request, mut found) =
        (NftMessage { family: ANY, ..NftMessage::new(GET_GENERATION, Vec::new()) }, None);
    socket
        .query_raw(0, request, |message| found = message.get(HEADERS_LEN..).and_then(|all| number(all, 1)))?;
    found.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn number(attributes: &[u8], kind: u16) -> Option<u32> {
    attribute(attributes, kind)?.first_chunk().copied().map(u32::from_be_bytes)
}

fn attribute(mut attributes: &[u8], attribute_type: u16) -> Option<&[u8]> {
    const FLAGS: u16 = 0xc000;
    loop {
        let [a, b, c, d] = *attributes.first_chunk()?;
        let (length, kind) = (usize::from(u16::from_ne_bytes([a, b])), u16::from_ne_bytes([c, d]) & !FLAGS);
        let value = attributes.get(4..length)?;
        if kind == attribute_type {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}
