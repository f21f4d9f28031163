//! Sets of addresses: a rule looks one up as fast among thousands as among two.

use std::net::IpAddr;

use super::{DATA, DefaultNla, Expressions, Message, expression, nested, number, source, text, value};
use crate::network::family::{Family, octets};

/// Addresses under a name, which is the table's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::network) struct Set {
    pub(in crate::network) name: &'static str,
    pub(in crate::network) addresses: Vec<IpAddr>,
}

/// Elements in one message: its list may have 64 KiB, and each takes up to 28 bytes.
const ELEMENTS: usize = 2048;

impl Set {
    /// Makes the set with all that is in it. `id` is its number in the transaction.
    pub(in crate::network) fn messages(&self, family: Family, table: &str, id: u32) -> Vec<Message> {
        // What the nft program calls `ipv4_addr` and `ipv6_addr`, and their lengths.
        let (kind, length) = if family == Family::V4 { (7, 4) } else { (8, 16) };
        let of_set = || vec![text(1, table), text(2, self.name)];
        let form = [number(4, kind), number(5, length), number(10, id)];
        let element = |address: &IpAddr| nested(1, &[value(1, octets(*address))]);
        let elements = self.addresses.chunks(ELEMENTS).map(|some| {
            let some: Vec<DefaultNla> = some.iter().map(element).collect();
            Message::new(12, [of_set(), vec![nested(3, &some)]].concat())
        });
        [Message::new(9, [of_set(), form.into()].concat())].into_iter().chain(elements).collect()
    }
}

/// The packet comes from no address of the set.
pub(in crate::network) fn from_none_of(family: Family, set: &str) -> Expressions {
    const INVERTED: u32 = 1;
    vec![source(family), expression("lookup", &[text(1, set), number(2, DATA), number(5, INVERTED)])]
}
