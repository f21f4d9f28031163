//! Dumps the conntrack table and deletes the stale entries.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use kube_netproxy_netlink::attribute::find_attribute;
use kube_netproxy_netlink::message::{Ack, NetlinkBatch, flags};

use super::stale::{ChangedFrontends, is_stale};
use super::{DELETE, GET, UDP, header};
use crate::netlink::NetfilterSocket;
use crate::{Backend, Family};

/// Deletes the stale conntrack entries of `frontends`. Failures are only logged, since the entries also time out.
pub(super) fn delete_stale(socket: &mut NetfilterSocket, frontends: &ChangedFrontends) {
    for family in [Family::V4, Family::V6] {
        let affected = frontends.keys().any(|key| key.destination.family() == family);
        if affected && let Err(error) = delete_stale_in_family(socket, frontends, family) {
            tracing::warn!(%error, "conntrack cleanup failed");
        }
    }
}

fn delete_stale_in_family(
    socket: &mut NetfilterSocket,
    frontends: &ChangedFrontends,
    family: Family,
) -> crate::Result<()> {
    let mut stale_tuples: Vec<Vec<u8>> = Vec::new();
    let mut request = NetlinkBatch::non_atomic(Ack::Last);
    request.message(header(GET, family, flags::DUMP), |_| {});
    socket.dump(request, |entry| {
        if let Some(tuple) = stale_tuple(entry, frontends) {
            stale_tuples.push(tuple.to_vec());
        }
    })?;
    for tuple in stale_tuples {
        let mut delete = NetlinkBatch::non_atomic(Ack::Last);
        delete.message(header(DELETE, family, 0), |out| out.raw(&tuple));
        // Deleting a conntrack entry may fail because it has timed out since the dump.
        if let Err(error) = socket.execute(delete) {
            tracing::debug!(%error, "failed to delete conntrack entry");
        }
    }
    Ok(())
}

/// A conntrack tuple: one direction of a connection.
#[derive(Debug, PartialEq, Eq)]
struct ConntrackTuple {
    source: Backend,
    destination: Backend,
}

/// Returns the encoded original tuple, including its attribute header, if the conntrack entry is stale.
fn stale_tuple<'a>(entry: &'a [u8], frontends: &ChangedFrontends) -> Option<&'a [u8]> {
    let (encoded, original) = find_attribute(entry, 1)?;
    let (_, reply) = find_attribute(entry, 2)?;
    let original = parse_udp_tuple(original)?;
    let reply = parse_udp_tuple(reply)?;
    is_stale(frontends, &original.destination, &reply.source).then_some(encoded)
}

/// Parses `CTA_TUPLE_IP` and `CTA_TUPLE_PROTO`. Returns `None` for protocols other than UDP.
fn parse_udp_tuple(tuple: &[u8]) -> Option<ConntrackTuple> {
    let (_, ip) = find_attribute(tuple, 1)?;
    let (_, proto) = find_attribute(tuple, 2)?;
    if find_attribute(proto, 1)?.1.first() != Some(&UDP) {
        return None;
    }
    let end = |v4, v6, port| {
        let address = find_attribute(ip, v4).or_else(|| find_attribute(ip, v6))?.1;
        let port = find_attribute(proto, port)?.1.first_chunk()?;
        Some(Backend { address: parse_address(address)?, port: u16::from_be_bytes(*port) })
    };
    Some(ConntrackTuple { source: end(1, 3, 2)?, destination: end(2, 4, 3)? })
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => Some(Ipv4Addr::from(*bytes.first_chunk::<4>()?).into()),
        _ => Some(Ipv6Addr::from(*bytes.first_chunk::<16>()?).into()),
    }
}
