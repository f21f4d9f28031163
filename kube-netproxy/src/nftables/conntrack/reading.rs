//! Reads the table of connections and deletes what has to go.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::stale::{Frontends, is_stale};
use super::{DELETE, GET, UDP, header};
use crate::netlink::{Batch, Socket, flags};
use crate::{Backend, Family};

/// Deletes the entries; what fails is logged, as the entries also time out by themselves.
pub(super) fn delete_stale(socket: &mut Socket, frontends: &Frontends) {
    for family in [Family::V4, Family::V6] {
        let concerned = frontends.keys().any(|key| key.destination.family() == family);
        if concerned && let Err(error) = delete_of_family(socket, frontends, family) {
            tracing::warn!(%error, "conntrack cleanup failed");
        }
    }
}

fn delete_of_family(socket: &mut Socket, frontends: &Frontends, family: Family) -> crate::Result<()> {
    let mut doomed: Vec<Vec<u8>> = Vec::new();
    let mut request = Batch::plain();
    request.message(header(GET, family, flags::DUMP), |_| {});
    socket.dump(request, |entry| {
        if let Some(tuple) = examine(entry, frontends) {
            doomed.push(tuple.to_vec());
        }
    })?;
    for tuple in doomed {
        let mut delete = Batch::plain();
        delete.message(header(DELETE, family, 0), |out| out.raw(&tuple));
        // It may have timed out meanwhile.
        if let Err(error) = socket.execute(delete) {
            tracing::debug!(%error, "failed to delete conntrack entry");
        }
    }
    Ok(())
}

/// One direction of a connection.
#[derive(Debug, PartialEq, Eq)]
struct Tuple {
    source: Backend,
    destination: Backend,
}

/// The encoded original direction, with its attribute header, if the entry has to go.
fn examine<'a>(entry: &'a [u8], frontends: &Frontends) -> Option<&'a [u8]> {
    let (encoded, original) = find(entry, 1)?;
    let (_, reply) = find(entry, 2)?;
    let original = parse(original)?;
    let reply = parse(reply)?;
    is_stale(frontends, &original.destination, &reply.source).then_some(encoded)
}

/// `CTA_TUPLE_IP` and `CTA_TUPLE_PROTO` of a UDP connection.
fn parse(tuple: &[u8]) -> Option<Tuple> {
    let (_, ip) = find(tuple, 1)?;
    let (_, proto) = find(tuple, 2)?;
    if find(proto, 1)?.1.first() != Some(&UDP) {
        return None;
    }
    let end = |v4, v6, port| {
        let address = find(ip, v4).or_else(|| find(ip, v6))?.1;
        let port = find(proto, port)?.1.first_chunk()?;
        Some(Backend { address: address_of(address)?, port: u16::from_be_bytes(*port) })
    };
    Some(Tuple { source: end(1, 3, 2)?, destination: end(2, 4, 3)? })
}

fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => Some(Ipv4Addr::from(*bytes.first_chunk::<4>()?).into()),
        _ => Some(Ipv6Addr::from(*bytes.first_chunk::<16>()?).into()),
    }
}

/// The first attribute of a kind: with header and padding, and its value.
fn find(mut attributes: &[u8], wanted: u16) -> Option<(&[u8], &[u8])> {
    loop {
        let header = attributes.first_chunk::<4>()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let kind = u16::from_ne_bytes([header[2], header[3]]) & 0x3fff;
        let value = attributes.get(4..length)?;
        let padded = length.next_multiple_of(4).min(attributes.len());
        if kind == wanted {
            return Some((attributes.get(..padded)?, value));
        }
        attributes = attributes.get(padded..)?;
    }
}
