//! Reads what nftables holds.

use std::io;

use netlink_packet_core::NLM_F_DUMP;

use super::{Hook, IPV4, IPV6, Message, protocol_family, text};
use crate::network::family::Family;
use crate::network::netlink::Socket;

/// `NFPROTO_UNSPEC` and `NFPROTO_INET`.
const ANY: u8 = 0;
const INET: u8 = 1;
const GET_CHAIN: u16 = 4;
const GET_RULE: u16 = 7;
const GET_GENERATION: u16 = 16;
/// The headers of netlink and of netfilter.
const HEADERS: usize = 20;

/// A base chain that filters IP packets.
#[derive(Debug)]
pub(in crate::network) struct Chain {
    pub(in crate::network) family: u8,
    pub(in crate::network) table: String,
    pub(in crate::network) name: String,
    pub(in crate::network) hook: Hook,
    /// Whether its policy is `drop`.
    pub(in crate::network) drops: bool,
}

/// The base chains of all tables that see IP packets coming in, passing or leaving.
pub(in crate::network) fn chains(socket: &Socket) -> io::Result<Vec<Chain>> {
    let mut found = Vec::new();
    let question = Message { family: ANY, ..Message::new(GET_CHAIN, Vec::new()) };
    socket.ask_raw(NLM_F_DUMP, question, |message| found.extend(chain(message)))?;
    Ok(found)
}

fn chain(message: &[u8]) -> Option<Chain> {
    let family = *message.get(HEADERS - 4).filter(|family| [IPV4, IPV6, INET].contains(family))?;
    let attributes = message.get(HEADERS..)?;
    let name =
        |kind| Some(String::from_utf8_lossy(attribute(attributes, kind)?.strip_suffix(&[0])?).into_owned());
    let at = number(attribute(attributes, 4)?, 1)?;
    let hook = [Hook::Input, Hook::Forward, Hook::Output].into_iter().find(|hook| hook.number() == at)?;
    Some(Chain { family, table: name(1)?, name: name(3)?, hook, drops: number(attributes, 5)? == 0 })
}

/// How many rules a table has; none if it is missing.
pub(in crate::network) fn count_rules(socket: &Socket, family: Family, table: &str) -> io::Result<usize> {
    let mut count = 0;
    rules(socket, protocol_family(family), table, |_| count += 1)?;
    Ok(count)
}

/// Whether a rule of the table compares something with exactly these bytes, as `iifname "kube*"` does with `kube`.
pub(in crate::network) fn compares(
    socket: &Socket,
    family: u8,
    table: &str,
    data: &[u8],
) -> io::Result<bool> {
    let length = u16::try_from(data.len() + 4).unwrap_or(u16::MAX);
    let (value, mut found) = ([&length.to_ne_bytes()[..], &1_u16.to_ne_bytes(), data].concat(), false);
    rules(socket, family, table, |rule| found |= rule.windows(value.len()).any(|window| window == value))?;
    Ok(found)
}

fn rules(socket: &Socket, family: u8, table: &str, mut each: impl FnMut(&[u8])) -> io::Result<()> {
    let question = Message { family, ..Message::new(GET_RULE, vec![text(1, table)]) };
    socket.ask_raw(NLM_F_DUMP, question, |message| each(message.get(HEADERS..).unwrap_or_default()))
}

/// A number that every transaction changes.
pub(in crate::network) fn generation(socket: &Socket) -> io::Result<u32> {
    let (question, mut found) = (Message { family: ANY, ..Message::new(GET_GENERATION, Vec::new()) }, None);
    socket.ask_raw(0, question, |message| found = message.get(HEADERS..).and_then(|all| number(all, 1)))?;
    found.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn number(attributes: &[u8], kind: u16) -> Option<u32> {
    attribute(attributes, kind)?.first_chunk().copied().map(u32::from_be_bytes)
}

fn attribute(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    const FLAGS: u16 = 0xc000;
    loop {
        let [a, b, c, d] = *attributes.first_chunk()?;
        let (length, kind) = (usize::from(u16::from_ne_bytes([a, b])), u16::from_ne_bytes([c, d]) & !FLAGS);
        let value = attributes.get(4..length)?;
        if kind == wanted {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}
