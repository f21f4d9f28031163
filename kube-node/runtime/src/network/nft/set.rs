//! nftables address sets, whose lookup cost does not grow with their size.

use std::net::IpAddr;

use super::{
    DATA_REGISTER, DefaultNla, NftExpressions, NftMessage, expression, nested, number, source, text, value,
};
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
    /// Builds the messages that create and fill the set. `id` identifies the set within the transaction.
    pub(in crate::network) fn messages(&self, family: IpFamily, table: &str, id: u32) -> Vec<NftMessage> {
        // The `nft` type IDs of `ipv4_addr` and `ipv6_addr`, with their lengths.
        let (kind, length) = if family == IpFamily::V4 { (7, 4) } else { (8, 16) };
        let set_attributes = || vec![text(1, table), text(2, self.name)];
        let type_attributes = [number(4, kind), number(5, length), number(10, id)];
        let element = |address: &IpAddr| nested(1, &[value(1, octets(*address))]);
        let elements = self.addresses.chunks(MAX_ELEMENTS_PER_MESSAGE).map(|chunk| {
            let chunk: Vec<DefaultNla> = chunk.iter().map(element).collect();
            NftMessage::new(12, [set_attributes(), vec![nested(3, &chunk)]].concat())
        });
        [NftMessage::new(9, [set_attributes(), type_attributes.into()].concat())]
            .into_iter()
            .chain(elements)
            .collect()
    }
}

/// Matches packets whose source address is not in the set.
pub(in crate::network) fn source_not_in_set(family: IpFamily, set: &str) -> NftExpressions {
    const INVERTED: u32 = 1;
    vec![source(family), expression("lookup", &[text(1, set), number(2, DATA_REGISTER), number(5, INVERTED)])]
}
