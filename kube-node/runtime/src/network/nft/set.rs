//! nftables sets of addresses or ports, whose lookup cost does not grow with their size.

use std::net::IpAddr;

use kube_netproxy_netlink::expr::{self, AddressField, LookupMode};
use kube_netproxy_netlink::message::flags;
use kube_netproxy_netlink::table::{NftMessageType, TableMessages};

use super::{DATA_REGISTER, NftExpressions, encode, l4_protocol, protocol_family};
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

// Attribute types (`NFTA_*`).
const SET_NAME: u16 = 2;
const SET_KEY_TYPE: u16 = 4;
const SET_KEY_LEN: u16 = 5;
const SET_ID: u16 = 10;
const LIST_ELEMENT: u16 = 1;
const ELEMENT_KEY: u16 = 1;

impl AddressSet {
    /// Writes the messages that create and fill the set. `id` identifies the set within the transaction.
    pub(in crate::network) fn write(&self, family: IpFamily, id: u32, table: &mut TableMessages<'_>) {
        write_set(table, self.name, KeyType::Address(family), id);
        let keys: Vec<_> = self.addresses.iter().copied().map(octets).collect();
        write_elements(table, NftMessageType::NewElements, self.name, &keys);
    }
}

/// The type of a set's elements.
#[derive(Clone, Copy, Debug)]
pub(in crate::network) enum KeyType {
    Address(IpFamily),
    Port,
}

impl KeyType {
    /// Returns the number by which the `nft` tool knows this type.
    fn nft_type_id(self) -> u32 {
        const IPV4_ADDR: u32 = 7;
        const IPV6_ADDR: u32 = 8;
        const INET_SERVICE: u32 = 13;

        match self {
            Self::Address(IpFamily::V4) => IPV4_ADDR,
            Self::Address(IpFamily::V6) => IPV6_ADDR,
            Self::Port => INET_SERVICE,
        }
    }

    fn size_in_bytes(self) -> u32 {
        match self {
            Self::Address(IpFamily::V4) => 4,
            Self::Address(IpFamily::V6) => 16,
            Self::Port => 2,
        }
    }
}

/// Writes the message that creates a set, unless it exists. `id` identifies the set within the transaction.
pub(in crate::network) fn write_set(table: &mut TableMessages<'_>, name: &str, key: KeyType, id: u32) {
    table.message(NftMessageType::NewSet, flags::CREATE, |out| {
        out.string(SET_NAME, name);
        expr::encode_u32s(
            out,
            &[(SET_KEY_TYPE, key.nft_type_id()), (SET_KEY_LEN, key.size_in_bytes()), (SET_ID, id)],
        );
    });
}

/// Writes the messages that add or delete elements.
pub(in crate::network) fn write_elements(
    table: &mut TableMessages<'_>,
    operation: NftMessageType,
    set: &str,
    keys: &[Vec<u8>],
) {
    for chunk in keys.chunks(MAX_ELEMENTS_PER_MESSAGE) {
        let elements = encode(|out| {
            for key in chunk {
                out.nested(LIST_ELEMENT, |element| expr::encode_data(element, ELEMENT_KEY, key));
            }
        });
        table.elements(operation, set, &elements);
    }
}

/// Matches packets whose source address is in the set.
pub(in crate::network) fn source_in_set(family: IpFamily, set: &str) -> NftExpressions {
    look_up_source(family, set, LookupMode::Present)
}

/// Matches packets whose source address is not in the set.
pub(in crate::network) fn source_not_in_set(family: IpFamily, set: &str) -> NftExpressions {
    look_up_source(family, set, LookupMode::Absent)
}

/// Matches packets with the given L4 protocol and a destination port in the set.
pub(in crate::network) fn to_port_in_set(protocol: u8, set: &str) -> NftExpressions {
    let in_set = encode(|out| {
        expr::destination_port(out, DATA_REGISTER);
        expr::lookup(out, DATA_REGISTER, set, LookupMode::Present);
    });
    [l4_protocol(protocol), in_set].concat()
}

fn look_up_source(family: IpFamily, set: &str, mode: LookupMode) -> NftExpressions {
    encode(|out| {
        expr::address(out, DATA_REGISTER, protocol_family(family), AddressField::Source);
        expr::lookup(out, DATA_REGISTER, set, mode);
    })
}
