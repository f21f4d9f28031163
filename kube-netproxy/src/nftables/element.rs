//! Comparable representations of nftables map elements, and their netlink encoding.

use std::net::IpAddr;

use ipnet::IpNet;
use kube_netproxy_netlink::attribute::AttributeWriter;
use kube_netproxy_netlink::expr::{Verdict, encode_data, encode_verdict};

use super::chain::ServiceChain;
use super::layout::address_bytes;
use super::map;
use super::object::{NftMessageType, TableWriter};
use crate::{Backend, FrontendKey};

// The attribute types of `linux/netfilter/nf_tables.h`.
const NFTA_LIST_ELEM: u16 = 1;
const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_SET_ELEM_DATA: u16 = 2;
const NFTA_SET_ELEM_KEY_END: u16 = 10;

/// Size at which a new chunk starts, in bytes. An attribute must stay under 64 KiB, and one element is under 1 KiB.
const CHUNK_SIZE: usize = 60 * 1024;

/// A verdict that is stored in a verdict map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DispatchTarget {
    /// The name of the verdict map.
    pub(super) map: &'static str,
    pub(super) verdict: Verdict<ServiceChain>,
}

/// An nftables map element for one Service address and port. Its key is the address, protocol and port, plus
/// any endpoint index, endpoint ID or source range in the variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MapElement {
    /// The verdict that all traffic to the Service address and port gets first.
    Service(Verdict<ServiceChain>),
    /// The verdict for traffic from inside the cluster, with `externalTrafficPolicy: Local`.
    Internal(Verdict<ServiceChain>),
    /// The verdict for traffic from outside the cluster, with `externalTrafficPolicy: Local`.
    External(Verdict<ServiceChain>),
    /// Maps an index in the Service's endpoint list, or with session affinity a stable endpoint ID, to the
    /// endpoint's address and port.
    Endpoint(u32, Backend),
    /// Maps an index in the Service's endpoint list to that endpoint's stable ID, for session affinity.
    Member(u32, u32),
    /// Marks the frontend as restricted by `loadBalancerSourceRanges`.
    Restricted,
    /// One CIDR of the Service's `loadBalancerSourceRanges`.
    Source(IpNet),
}

impl MapElement {
    pub(super) fn map(&self, frontend: &FrontendKey) -> &'static str {
        match self {
            Self::Service(_) => map::SERVICES,
            Self::Internal(_) => map::INSIDE,
            Self::External(_) => map::OUTSIDE,
            Self::Endpoint(..) => map::ENDPOINTS,
            Self::Member(..) => map::MEMBERS,
            Self::Restricted => map::GUARDED,
            Self::Source(_) => map::sources(frontend.protocol),
        }
    }

    /// Returns the verdict map and verdict that this element dispatches to, if any.
    pub(super) fn chain(&self) -> Option<DispatchTarget> {
        match self {
            Self::Service(chain) => Some(DispatchTarget { map: map::CHAINS, verdict: *chain }),
            Self::Internal(chain) | Self::External(chain) => {
                Some(DispatchTarget { map: map::TARGETS, verdict: *chain })
            }
            Self::Endpoint(..) | Self::Member(..) | Self::Restricted | Self::Source(_) => None,
        }
    }

    /// Encodes the element for a deletion, which needs only the key.
    pub(super) fn encode_deletion(&self, frontend: &FrontendKey, out: &mut AttributeWriter<'_>) {
        out.nested(NFTA_LIST_ELEM, |element| self.encode_key(frontend, element));
    }

    /// Encodes the element with its value. `chain_id` is the ID of its [`chain`](Self::chain), if it has one.
    pub(super) fn encode_addition(
        &self,
        frontend: &FrontendKey,
        chain_id: u32,
        out: &mut AttributeWriter<'_>,
    ) {
        out.nested(NFTA_LIST_ELEM, |element| {
            self.encode_key(frontend, element);
            self.encode_value(chain_id, element);
        });
    }

    fn encode_key(&self, frontend: &FrontendKey, element: &mut AttributeWriter<'_>) {
        if let Self::Source(range) = self {
            encode_data(element, NFTA_SET_ELEM_KEY, source_key(frontend, range.network()).as_slice());
            encode_data(element, NFTA_SET_ELEM_KEY_END, source_key(frontend, range.broadcast()).as_slice());
            return;
        }

        let mut key = RegisterBytes::default();
        key.service(frontend);
        if let Self::Endpoint(slot, _) | Self::Member(slot, _) = self {
            key.push(&slot.to_ne_bytes());
        }
        encode_data(element, NFTA_SET_ELEM_KEY, key.as_slice());
    }

    fn encode_value(&self, chain_id: u32, element: &mut AttributeWriter<'_>) {
        match self {
            Self::Service(_) | Self::Internal(_) | Self::External(_) => {
                encode_data(element, NFTA_SET_ELEM_DATA, &chain_id.to_ne_bytes());
            }
            Self::Endpoint(_, backend) => {
                let mut value = RegisterBytes::default();
                value.backend(backend);
                encode_data(element, NFTA_SET_ELEM_DATA, value.as_slice());
            }
            Self::Member(_, id) => encode_data(element, NFTA_SET_ELEM_DATA, &id.to_ne_bytes()),
            // These belong to sets, which have no values.
            Self::Restricted | Self::Source(_) => {}
        }
    }
}

fn source_key(frontend: &FrontendKey, source: IpAddr) -> RegisterBytes {
    let mut bytes = RegisterBytes::default();
    bytes.push(&address_bytes(frontend.destination.address()));
    bytes.push(&frontend.port.to_be_bytes());
    bytes.push(&address_bytes(source));
    bytes
}

/// Encodes an element that maps a chain ID to its verdict. `target` is `None` for a deletion.
pub(super) fn encode_chain(number: u32, target: Option<&Verdict<String>>, out: &mut AttributeWriter<'_>) {
    out.nested(NFTA_LIST_ELEM, |element| {
        encode_data(element, NFTA_SET_ELEM_KEY, &number.to_ne_bytes());
        if let Some(target) = target {
            encode_verdict(element, NFTA_SET_ELEM_DATA, target);
        }
    });
}

/// Encodes an element of the set of cluster IPs.
pub(super) fn encode_address(address: IpAddr, out: &mut AttributeWriter<'_>) {
    out.nested(NFTA_LIST_ELEM, |element| encode_data(element, NFTA_SET_ELEM_KEY, &address_bytes(address)));
}

/// Encodes a verdict map element that sends an address to a chain.
pub(super) fn encode_address_verdict(address: IpAddr, chain: &str, out: &mut AttributeWriter<'_>) {
    out.nested(NFTA_LIST_ELEM, |element| {
        encode_data(element, NFTA_SET_ELEM_KEY, &address_bytes(address));
        encode_verdict(element, NFTA_SET_ELEM_DATA, &Verdict::Goto(chain));
    });
}

/// Encodes a hairpin set element: an address paired with itself.
pub(super) fn encode_hairpin(address: IpAddr, out: &mut AttributeWriter<'_>) {
    let mut bytes = RegisterBytes::default();
    bytes.push(&address_bytes(address));
    bytes.push(&address_bytes(address));
    out.nested(NFTA_LIST_ELEM, |element| encode_data(element, NFTA_SET_ELEM_KEY, bytes.as_slice()));
}

/// A map key or value in register layout, with each field padded to four bytes.
struct RegisterBytes {
    bytes: [u8; 64],
    length: usize,
}

impl Default for RegisterBytes {
    fn default() -> Self {
        Self { bytes: [0; 64], length: 0 }
    }
}

impl RegisterBytes {
    fn push(&mut self, field: &[u8]) {
        if let Some(destination) = self.bytes.get_mut(self.length..self.length + field.len()) {
            destination.copy_from_slice(field);
            self.length = (self.length + field.len()).next_multiple_of(4);
        }
    }

    fn service(&mut self, key: &FrontendKey) {
        self.push(&address_bytes(key.destination.address()));
        self.push(&[key.protocol.number()]);
        self.push(&key.port.to_be_bytes());
    }

    fn backend(&mut self, backend: &Backend) {
        self.push(&address_bytes(backend.address));
        self.push(&backend.port.to_be_bytes());
    }

    fn as_slice(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or_default()
    }
}

/// The encoded elements of one map, split into chunks that each fit into one netlink message.
#[derive(Debug, Default)]
pub(super) struct EncodedElements {
    chunks: Vec<Vec<u8>>,
    pub(super) count: usize,
}

impl EncodedElements {
    pub(super) fn push(&mut self, encode: impl FnOnce(&mut AttributeWriter<'_>)) {
        if self.chunks.last().is_none_or(|chunk| chunk.len() > CHUNK_SIZE) {
            self.chunks.push(Vec::new());
        }
        if let Some(chunk) = self.chunks.last_mut() {
            encode(&mut AttributeWriter::new(chunk));
            self.count += 1;
        }
    }

    pub(super) fn write(&self, operation: NftMessageType, map: &str, writer: &mut TableWriter<'_>) {
        for chunk in &self.chunks {
            writer.elements(operation, map, chunk);
        }
    }
}
