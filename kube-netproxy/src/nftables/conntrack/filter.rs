//! Connections that the kernel finds by itself.

use std::net::IpAddr;

use super::stale::{Gone, Stale};
use super::{DELETE, UDP, header};
use crate::netlink::{Attributes, Batch, Socket};
use crate::nftables::layout::address_bytes;
use crate::{Destination, Family};

/// The kernel goes through its whole table for each, which takes a fraction of a millisecond. For more one reading is cheaper.
const FEW: usize = 8;

/// Deletes connections to those who are gone, as far as the kernel finds them by itself.
///
/// Kernels before 6.11 cannot, and say so; none mistakes the question for another one, as they all want a whole connection where there is a
/// part of one. Many compare IPv6 addresses the wrong way round, so they are not asked for these.
pub(in crate::nftables) fn forget(socket: &mut Socket, stale: &mut Stale) {
    let is_simple = |gone: &Gone| gone.service.destination.family() == Family::V4;
    let can = stale.gone.len() <= FEW && stale.gone.iter().all(is_simple);
    let mut delete = |gone: &Gone| {
        let mut request = Batch::plain();
        request.message(header(DELETE, Family::V4, 0), |out| encode(gone, out));
        socket
            .execute(request)
            .inspect_err(|error| tracing::debug!(%error, "filtered conntrack delete failed"))
    };
    stale.remains |= !(can && stale.gone.iter().all(|gone| delete(gone).is_ok()));
}

/// Which parts of one direction are compared (`CTA_FILTER_F_*`), beside the protocol.
mod part {
    pub(super) const SOURCE: u32 = 1 << 0;
    pub(super) const DESTINATION: u32 = 1 << 1;
    pub(super) const PROTOCOL: u32 = 1 << 3;
    pub(super) const SOURCE_PORT: u32 = 1 << 4;
    pub(super) const DESTINATION_PORT: u32 = 1 << 5;
}

/// `CTA_TUPLE_ORIG`, `CTA_TUPLE_REPLY` and `CTA_FILTER`.
fn encode(gone: &Gone, out: &mut Attributes<'_>) {
    let asked = match gone.service.destination {
        Destination::Address(address) => Some(address),
        Destination::NodePort(_) => None,
    };
    let compared = |address: Option<IpAddr>, part| if address.is_some() { part } else { 0 };
    direction(out, 1, asked.map(|address| (2, address)), (3, gone.service.port));
    direction(out, 2, gone.address.map(|address| (1, address)), (2, gone.port));
    out.nested(25, |filter| {
        let asked = part::PROTOCOL | part::DESTINATION_PORT | compared(asked, part::DESTINATION);
        let answering = part::PROTOCOL | part::SOURCE_PORT | compared(gone.address, part::SOURCE);
        filter.bytes(1, &asked.to_ne_bytes());
        filter.bytes(2, &answering.to_ne_bytes());
    });
}

/// One direction of a connection, as far as it is known: an address and a port, each with the kind of its attribute.
fn direction(out: &mut Attributes<'_>, kind: u16, address: Option<(u16, IpAddr)>, port: (u16, u16)) {
    out.nested(kind, |tuple| {
        if let Some((kind, address)) = address {
            tuple.nested(1, |ip| ip.bytes(kind, &address_bytes(address)));
        }
        tuple.nested(2, |protocol| {
            protocol.bytes(1, &[UDP]);
            protocol.bytes(port.0, &port.1.to_be_bytes());
        });
    });
}
