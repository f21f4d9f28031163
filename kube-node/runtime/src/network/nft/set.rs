//! nftables address sets, whose lookup cost does not grow with their size.

use std::net::IpAddr;

use kube_netproxy_netlink::expr::{self, AddressField, LookupMode};
use kube_netproxy_netlink::message::flags;
use kube_netproxy_netlink::table::{NftMessageType, TableMessages};

use super::{DATA_REGISTER, NftExpressions, encode, protocol_family};
use crate::network::family::{IpFamily, octets};

/// A named set of IP addresses, scoped to one nftables table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::network) struct AddressSet {
    pub(in crate::network) name: &'static str,
    pub(in crate::network) addresses: Vec<IpAddr>,
}

/// The maximum number of set elements per message: the list is limited to 64 KiB, and an element takes up to
/// 28 bytes.
const MAX_ELEMENTS_PER_MESSAGE: usize = 2048;

impl AddressSet {
    /// Writes the messages that create and fill the set. `id` identifies the set within the transaction.
    pub(in crate::network) fn write(&self, family: IpFamily, id: u32, table: &mut TableMessages<'_>) {
        // The `nft` type IDs of `ipv4_addr` and `ipv6_addr`, with their lengths.
        let (kind, length) = if family == IpFamily::V4 { (7, 4) } else { (8, 16) };
        table.message(NftMessageType::NewSet, flags::CREATE, |out| {
            out.string(2, self.name);
            expr::encode_u32s(out, &[(4, kind), (5, length), (10, id)]);
        });
        for chunk in self.addresses.chunks(MAX_ELEMENTS_PER_MESSAGE) {
            let elements = encode(|out| {
                for address in chunk {
                    out.nested(1, |element| expr::encode_data(element, 1, &octets(*address)));
                }
            });
            table.elements(NftMessageType::NewElements, self.name, &elements);
        }
    }
}

/// Matches packets whose source address is not in the set.
pub(in crate::network) fn source_not_in_set(family: IpFamily, set: &str) -> NftExpressions {
    encode(|out| {
        expr::address(out, DATA_REGISTER, protocol_family(family), AddressField::Source);
        expr::lookup(out, DATA_REGISTER, set, LookupMode::Absent);
    })
}
