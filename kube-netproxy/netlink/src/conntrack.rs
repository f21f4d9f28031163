//! Looks up and deletes conntrack entries.

use std::io::ErrorKind;
use std::net::{SocketAddr, SocketAddrV4};

use crate::attribute::{AttributeWriter, find_attribute, parse_address};
use crate::message::{Ack, MessageHeader, NetlinkBatch, ProtocolFamily, flags};
use crate::socket::{NetlinkError, NetlinkSocket};

/// The conntrack netlink subsystem (`NFNL_SUBSYS_CTNETLINK`).
const SUBSYSTEM: u16 = 1;
const GET: u16 = 1;
pub const DELETE: u16 = 2;

// Attribute types (`CTA_*`).
const TUPLE_ORIG: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_IP: u16 = 1;
const TUPLE_PROTO: u16 = 2;
const PROTO_NUM: u16 = 1;

/// The attribute types of one end of a tuple.
struct TupleEnd {
    ipv4: u16,
    ipv6: u16,
    port: u16,
}

const SOURCE: TupleEnd = TupleEnd { ipv4: 1, ipv6: 3, port: 2 };
const DESTINATION: TupleEnd = TupleEnd { ipv4: 2, ipv6: 4, port: 3 };

/// A tracked connection of a protocol that has ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The IP protocol number.
    pub protocol: u8,
    /// The address that the client sends to.
    pub destination: SocketAddr,
    /// The address that replies come from, which is the destination after DNAT.
    pub backend: SocketAddr,
}

pub fn header(operation: u16, family: ProtocolFamily, flags: u16) -> MessageHeader {
    MessageHeader { kind: SUBSYSTEM << 8 | operation, flags, family: family as u8 }
}

/// Deletes the entries that `is_stale` selects. One failure does not stop the others from being deleted.
pub fn delete_flows(
    socket: &NetlinkSocket,
    family: ProtocolFamily,
    mut is_stale: impl FnMut(&Flow) -> bool,
) -> Result<(), NetlinkError> {
    // Requests on a socket must not overlap, so the deletions follow the dump.
    let mut tuples = Vec::new();
    socket.request(dump(family), |entry| {
        if let Some((tuple, flow)) = parse_entry(entry.attributes())
            && is_stale(&flow)
        {
            tuples.push(tuple.to_vec());
        }
    })?;

    let mut result = Ok(());
    for tuple in tuples {
        result = result.and(delete(socket, family, &tuple));
    }
    result
}

/// Looks up the flow whose replies go from `backend` to `client`. The kernel rejects an unknown one with `ENOENT`.
pub fn find_by_reply(
    socket: &NetlinkSocket,
    protocol: u8,
    backend: SocketAddrV4,
    client: SocketAddrV4,
) -> Result<Option<Flow>, NetlinkError> {
    let mut request = NetlinkBatch::non_atomic(Ack::Last);
    request.message(header(GET, ProtocolFamily::Ipv4, 0), |out| {
        out.nested(TUPLE_REPLY, |tuple| write_tuple(tuple, protocol, backend, client));
    });

    let mut found = None;
    socket.request(request, |entry| found = parse_entry(entry.attributes()).map(|(_, flow)| flow))?;
    Ok(found)
}

/// Writes `CTA_TUPLE_IP` and `CTA_TUPLE_PROTO`.
fn write_tuple(
    tuple: &mut AttributeWriter<'_>,
    protocol: u8,
    source: SocketAddrV4,
    destination: SocketAddrV4,
) {
    tuple.nested(TUPLE_IP, |ips| {
        ips.bytes(SOURCE.ipv4, &source.ip().octets());
        ips.bytes(DESTINATION.ipv4, &destination.ip().octets());
    });
    tuple.nested(TUPLE_PROTO, |ports| {
        ports.bytes(PROTO_NUM, &[protocol]);
        ports.bytes(SOURCE.port, &source.port().to_be_bytes());
        ports.bytes(DESTINATION.port, &destination.port().to_be_bytes());
    });
}

fn dump(family: ProtocolFamily) -> NetlinkBatch {
    let mut dump = NetlinkBatch::non_atomic(Ack::Last);
    dump.message(header(GET, family, flags::DUMP), |_| {});
    dump
}

fn delete(socket: &NetlinkSocket, family: ProtocolFamily, tuple: &[u8]) -> Result<(), NetlinkError> {
    let mut request = NetlinkBatch::non_atomic(Ack::Last);
    request.message(header(DELETE, family, 0), |out| out.raw(tuple));
    match socket.request(request, |_| {}) {
        // The entry has timed out since the dump.
        Err(NetlinkError::Rejected { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Returns an entry's encoded `CTA_TUPLE_ORIG`, which identifies it, and its flow.
fn parse_entry(entry: &[u8]) -> Option<(&[u8], Flow)> {
    let (encoded, original) = find_attribute(entry, TUPLE_ORIG)?;
    let (_, reply) = find_attribute(entry, TUPLE_REPLY)?;
    let (_, transport) = find_attribute(original, TUPLE_PROTO)?;
    let (_, protocol) = find_attribute(transport, PROTO_NUM)?;

    let destination = parse_end(original, &DESTINATION)?;
    let backend = parse_end(reply, &SOURCE)?;
    Some((encoded, Flow { protocol: *protocol.first()?, destination, backend }))
}

fn parse_end(tuple: &[u8], end: &TupleEnd) -> Option<SocketAddr> {
    let (_, ip) = find_attribute(tuple, TUPLE_IP)?;
    let (_, transport) = find_attribute(tuple, TUPLE_PROTO)?;
    let (_, address) = find_attribute(ip, end.ipv4).or_else(|| find_attribute(ip, end.ipv6))?;
    let (_, port) = find_attribute(transport, end.port)?;
    Some(SocketAddr::new(parse_address(address)?, u16::from_be_bytes(*port.first_chunk()?)))
}
