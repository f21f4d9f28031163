//! Matches on a packet's conntrack entry.

use ipnet::IpNet;
use kube_netproxy_netlink::expr::{self, Comparison};

use super::{DATA_REGISTER, NftExpressions, compare_masked, encode};
use crate::network::family::octets;

// Attribute types (`NFTA_CT_*`).
const CT_DREG: u16 = 1;
const CT_KEY: u16 = 2;
const CT_DIRECTION: u16 = 3;

// Attribute values.
const CT_DST_IP: u32 = 20;
const CT_DST_IP6: u32 = 22;
const DIRECTION_ORIGINAL: u8 = 0;
const STATE_ESTABLISHED: u32 = 1 << 1;
const STATE_RELATED: u32 = 1 << 2;
const STATUS_DST_NAT: u32 = 1 << 5;

/// Matches packets whose connection has seen a reply, and the ICMP errors about a connection.
pub(in crate::network) fn established() -> NftExpressions {
    compare_bits_with_zero(expr::CT_STATE, STATE_ESTABLISHED | STATE_RELATED, Comparison::NotEqual)
}

/// Matches packets whose connection was DNATed.
pub(in crate::network) fn dnated() -> NftExpressions {
    compare_bits_with_zero(expr::CT_STATUS, STATUS_DST_NAT, Comparison::NotEqual)
}

/// Matches packets whose connection was not DNATed.
pub(in crate::network) fn not_dnated() -> NftExpressions {
    compare_bits_with_zero(expr::CT_STATUS, STATUS_DST_NAT, Comparison::Equal)
}

/// Matches packets whose client has connected to an address in `range`, before any DNAT.
pub(in crate::network) fn original_destination_in(range: IpNet) -> NftExpressions {
    let key = if range.addr().is_ipv4() { CT_DST_IP } else { CT_DST_IP6 };
    encode(|out| {
        expr::expression(out, "ct", |out| {
            expr::encode_u32s(out, &[(CT_DREG, DATA_REGISTER), (CT_KEY, key)]);
            out.bytes(CT_DIRECTION, &[DIRECTION_ORIGINAL]);
        });
        compare_masked(out, &octets(range.netmask()), Comparison::Equal, &octets(range.network()));
    })
}

fn compare_bits_with_zero(key: u32, bits: u32, operator: Comparison) -> NftExpressions {
    encode(|out| {
        expr::numeric(out, "ct", &[(CT_DREG, DATA_REGISTER), (CT_KEY, key)]);
        compare_masked(out, &bits.to_ne_bytes(), operator, &[0; 4]);
    })
}
