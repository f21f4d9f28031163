//! Queries nftables for chains, rules and the ruleset generation.

use std::io;

use kube_netproxy_netlink::attribute::{AttributeWriter, find_attribute};
use kube_netproxy_netlink::message::{Ack, MessageHeader, NetlinkBatch, NetlinkMessage, flags};
use kube_netproxy_netlink::table::NftMessageType;

use super::{IPV4, IPV6, NetfilterHook, protocol_family};
use crate::network::family::IpFamily;
use crate::network::netlink::NetnsSocket;

/// The netfilter protocol families `NFPROTO_UNSPEC` and `NFPROTO_INET`.
const ANY: u8 = 0;
const INET: u8 = 1;

// Attribute types (`NFTA_*`). A table's name has the same type in the messages of tables, chains and rules.
const TABLE_NAME: u16 = 1;
const TABLE_HANDLE: u16 = 4;
const CHAIN_NAME: u16 = 3;
const CHAIN_HOOK: u16 = 4;
const CHAIN_POLICY: u16 = 5;
const HOOK_NUMBER: u16 = 1;
const GENERATION_ID: u16 = 1;
const DATA_VALUE: u16 = 1;

const POLICY_DROP: u32 = 0;
const ATTRIBUTE_HEADER_LEN: usize = 4;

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
pub(in crate::network) fn chains(socket: &NetnsSocket) -> io::Result<Vec<BaseChain>> {
    let mut found = Vec::new();
    let batch = request(NftMessageType::GetChain.header(ANY, flags::DUMP), |_| {});
    socket.request(batch, |message| {
        if let Some(chain) = parse_chain(message) {
            found.push(chain);
        }
    })?;
    Ok(found)
}

fn parse_chain(message: NetlinkMessage<'_>) -> Option<BaseChain> {
    let family = *message.payload().first().filter(|family| [IPV4, IPV6, INET].contains(family))?;
    let attributes = message.attributes();
    let (_, hook) = find_attribute(attributes, CHAIN_HOOK)?;
    let hook_number = number(hook, HOOK_NUMBER)?;
    let hook = [NetfilterHook::Input, NetfilterHook::Forward, NetfilterHook::Output]
        .into_iter()
        .find(|hook| hook.base_chain().number == hook_number)?;
    Some(BaseChain {
        family,
        table: string(attributes, TABLE_NAME)?,
        name: string(attributes, CHAIN_NAME)?,
        hook,
        has_drop_policy: number(attributes, CHAIN_POLICY)? == POLICY_DROP,
    })
}

/// Counts a table's rules. A missing table has 0.
pub(in crate::network) fn count_rules(
    socket: &NetnsSocket,
    family: IpFamily,
    table: &str,
) -> io::Result<usize> {
    let mut count = 0;
    for_each_rule(socket, protocol_family(family) as u8, table, |_| count += 1)?;
    Ok(count)
}

/// Returns a table's handle, which differs each time that it is created, or `None` if it does not exist.
pub(in crate::network) fn table_handle(
    socket: &NetnsSocket,
    family: IpFamily,
    table: &str,
) -> io::Result<Option<u64>> {
    let header = NftMessageType::GetTable.header(protocol_family(family) as u8, 0);
    let mut handle = None;
    let found = socket.request(request(header, |out| out.string(TABLE_NAME, table)), |message| {
        let bytes =
            find_attribute(message.attributes(), TABLE_HANDLE).and_then(|(_, bytes)| bytes.first_chunk());
        handle = bytes.copied().map(u64::from_be_bytes);
    });
    match found {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(handle),
    }
}

/// The encoded rules of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::network) struct TableRules(Vec<u8>);

impl TableRules {
    /// Reads the table that has `chain`.
    pub(in crate::network) fn read(socket: &NetnsSocket, chain: &BaseChain) -> io::Result<Self> {
        let mut encoded = Vec::new();
        for_each_rule(socket, chain.family, &chain.table, |rule| encoded.extend_from_slice(rule))?;
        Ok(Self(encoded))
    }

    /// Returns whether any rule compares against exactly `data`, as `iifname "kube*"` does with `kube`.
    pub(in crate::network) fn compares(&self, data: &[u8]) -> bool {
        // Searching for the encoded attribute needs no parser for the expressions of other programs.
        let length = u16::try_from(ATTRIBUTE_HEADER_LEN + data.len()).unwrap_or(u16::MAX);
        let value = [&length.to_ne_bytes()[..], &DATA_VALUE.to_ne_bytes(), data].concat();
        self.0.windows(value.len()).any(|window| window == value)
    }
}

fn for_each_rule(
    socket: &NetnsSocket,
    family: u8,
    table: &str,
    mut on_rule: impl FnMut(&[u8]),
) -> io::Result<()> {
    let batch =
        request(NftMessageType::GetRule.header(family, flags::DUMP), |out| out.string(TABLE_NAME, table));
    socket.request(batch, |message| on_rule(message.attributes()))
}

/// Returns the ruleset's generation ID, which every transaction changes.
pub(in crate::network) fn generation(socket: &NetnsSocket) -> io::Result<u32> {
    let batch = request(NftMessageType::GetGeneration.header(ANY, 0), |_| {});
    let mut found = None;
    socket.request(batch, |message| found = number(message.attributes(), GENERATION_ID))?;
    found.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn request(header: MessageHeader, fill: impl FnOnce(&mut AttributeWriter<'_>)) -> NetlinkBatch {
    let mut batch = NetlinkBatch::non_atomic(Ack::Last);
    batch.message(header, fill);
    batch
}

fn number(attributes: &[u8], kind: u16) -> Option<u32> {
    let (_, value) = find_attribute(attributes, kind)?;
    value.first_chunk().copied().map(u32::from_be_bytes)
}

fn string(attributes: &[u8], kind: u16) -> Option<String> {
    let (_, value) = find_attribute(attributes, kind)?;
    Some(String::from_utf8_lossy(value.strip_suffix(b"\0")?).into_owned())
}
