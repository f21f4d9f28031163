//! Deletes conntrack entries with kernel-side filters (`CTA_FILTER`).

use std::net::IpAddr;

use kube_netproxy_netlink::attribute::AttributeWriter;
use kube_netproxy_netlink::conntrack::{DELETE, header};
use kube_netproxy_netlink::message::{Ack, NetlinkBatch, ProtocolFamily};

use super::UDP;
use super::stale::{RemovedEndpoint, StaleConntrackEntries};
use crate::netlink::NetfilterSocket;
use crate::nftables::layout::address_bytes;
use crate::{Destination, Family};

/// Maximum number of filtered deletes per change. Each scans the whole conntrack table, which takes a
/// fraction of a millisecond; beyond this limit a single dump is cheaper.
const MAX_FILTERED_DELETES: usize = 8;

/// Deletes the conntrack entries of removed endpoints with kernel-side filters where possible, and otherwise
/// requests a scan of the whole conntrack table.
///
/// Kernels before 6.11 reject a filtered delete, and cannot misread it because they require a complete tuple.
/// Many kernels invert the comparison of IPv6 addresses, so filters are used for IPv4 only.
pub(in crate::nftables) fn delete_with_filters(
    socket: &mut NetfilterSocket,
    stale: &mut StaleConntrackEntries,
) {
    let is_ipv4 = |gone: &RemovedEndpoint| gone.service.destination.family() == Family::V4;
    let can_filter = stale.removed.len() <= MAX_FILTERED_DELETES && stale.removed.iter().all(is_ipv4);
    let mut delete = |gone: &RemovedEndpoint| {
        let mut request = NetlinkBatch::non_atomic(Ack::Last);
        request.message(header(DELETE, ProtocolFamily::Ipv4, 0), |out| encode_filter(gone, out));
        socket
            .execute(request)
            .inspect_err(|error| tracing::debug!(%error, "filtered conntrack delete failed"))
    };
    stale.needs_sweep |= !(can_filter && stale.removed.iter().all(|gone| delete(gone).is_ok()));
}

/// Flags that select the tuple fields a filter compares (`CTA_FILTER_F_*`).
mod part {
    pub(super) const SOURCE: u32 = 1 << 0;
    pub(super) const DESTINATION: u32 = 1 << 1;
    pub(super) const PROTOCOL: u32 = 1 << 3;
    pub(super) const SOURCE_PORT: u32 = 1 << 4;
    pub(super) const DESTINATION_PORT: u32 = 1 << 5;
}

/// Encodes the `CTA_TUPLE_ORIG`, `CTA_TUPLE_REPLY` and `CTA_FILTER` attributes of a filtered delete.
fn encode_filter(gone: &RemovedEndpoint, out: &mut AttributeWriter<'_>) {
    let original = match gone.service.destination {
        Destination::Address(address) => Some(address),
        Destination::NodePort(_) => None,
    };
    let compared = |address: Option<IpAddr>, part| if address.is_some() { part } else { 0 };
    encode_tuple(out, 1, original.map(|address| (2, address)), (3, gone.service.port));
    encode_tuple(out, 2, gone.address.map(|address| (1, address)), (2, gone.port));
    out.nested(25, |filter| {
        let original = part::PROTOCOL | part::DESTINATION_PORT | compared(original, part::DESTINATION);
        let reply = part::PROTOCOL | part::SOURCE_PORT | compared(gone.address, part::SOURCE);
        filter.bytes(1, &original.to_ne_bytes());
        filter.bytes(2, &reply.to_ne_bytes());
    });
}

/// Encodes a partial conntrack tuple: an optional address and a port, each with its attribute type.
fn encode_tuple(out: &mut AttributeWriter<'_>, kind: u16, address: Option<(u16, IpAddr)>, port: (u16, u16)) {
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
