//! Deletes conntrack entries with kernel-side filters (`CTA_FILTER`).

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

// The attribute types of `linux/netfilter/nfnetlink_conntrack.h`.
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_FILTER: u16 = 25;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_FILTER_ORIG_FLAGS: u16 = 1;
const CTA_FILTER_REPLY_FLAGS: u16 = 2;

/// Flags that select the tuple fields a filter compares (`CTA_FILTER_F_*`).
mod part {
    pub(super) const SOURCE: u32 = 1 << 0;
    pub(super) const DESTINATION: u32 = 1 << 1;
    pub(super) const PROTOCOL: u32 = 1 << 3;
    pub(super) const SOURCE_PORT: u32 = 1 << 4;
    pub(super) const DESTINATION_PORT: u32 = 1 << 5;
}

/// Deletes the conntrack entries of removed endpoints with kernel-side filters where possible, and otherwise
/// requests a scan of the whole conntrack table.
///
/// Kernels before 6.11 reject a filtered delete, and cannot misread it because they require a complete tuple.
/// Many kernels invert the comparison of IPv6 addresses, so filters are used for IPv4 only.
pub(in crate::nftables) fn delete_with_filters(
    socket: &mut NetfilterSocket,
    stale: &mut StaleConntrackEntries,
) {
    let is_ipv4 = stale.removed.iter().all(|gone| gone.service.destination.family() == Family::V4);
    if !is_ipv4 || stale.removed.len() > MAX_FILTERED_DELETES {
        stale.needs_sweep = true;
        return;
    }

    for gone in &stale.removed {
        let mut request = NetlinkBatch::non_atomic(Ack::Last);
        request.message(header(DELETE, ProtocolFamily::Ipv4, 0), |out| encode_filter(gone, out));
        if let Err(error) = socket.execute(request) {
            tracing::debug!(%error, "a filtered conntrack delete failed, so the whole table is scanned");
            stale.needs_sweep = true;
            return;
        }
    }
}

/// Encodes a filter for the UDP flows that were sent to the Service and are answered by the removed endpoint.
fn encode_filter(gone: &RemovedEndpoint, out: &mut AttributeWriter<'_>) {
    let mut original_flags = part::PROTOCOL | part::DESTINATION_PORT;
    out.nested(CTA_TUPLE_ORIG, |tuple| {
        // A node port is reached at any address of the node.
        if let Destination::Address(address) = gone.service.destination {
            tuple.nested(CTA_TUPLE_IP, |ip| ip.bytes(CTA_IP_V4_DST, &address_bytes(address)));
            original_flags |= part::DESTINATION;
        }
        encode_udp_port(tuple, CTA_PROTO_DST_PORT, gone.service.port);
    });

    let mut reply_flags = part::PROTOCOL | part::SOURCE_PORT;
    out.nested(CTA_TUPLE_REPLY, |tuple| {
        if let Some(address) = gone.address {
            tuple.nested(CTA_TUPLE_IP, |ip| ip.bytes(CTA_IP_V4_SRC, &address_bytes(address)));
            reply_flags |= part::SOURCE;
        }
        encode_udp_port(tuple, CTA_PROTO_SRC_PORT, gone.port);
    });

    out.nested(CTA_FILTER, |filter| {
        filter.bytes(CTA_FILTER_ORIG_FLAGS, &original_flags.to_ne_bytes());
        filter.bytes(CTA_FILTER_REPLY_FLAGS, &reply_flags.to_ne_bytes());
    });
}

fn encode_udp_port(tuple: &mut AttributeWriter<'_>, attribute: u16, port: u16) {
    tuple.nested(CTA_TUPLE_PROTO, |protocol| {
        protocol.bytes(CTA_PROTO_NUM, &[UDP]);
        protocol.bytes(attribute, &port.to_be_bytes());
    });
}
