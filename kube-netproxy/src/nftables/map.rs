//! Names of the maps and sets. Like chain names, they avoid `nft` keywords, since `nft` could not list them
//! otherwise.

use crate::Protocol;

pub(super) const SERVICES: &str = "services";
pub(super) const CHAINS: &str = "steps";
pub(super) const TARGETS: &str = "targets";
pub(super) const INSIDE: &str = "inside";
pub(super) const OUTSIDE: &str = "outside";
pub(super) const ENDPOINTS: &str = "endpoints";
pub(super) const MEMBERS: &str = "members";
pub(super) const AFFINITY: &str = "affinity";
pub(super) const HAIRPIN: &str = "hairpin";
pub(super) const ADDRESSES: &str = "addresses";
pub(super) const GUARDED: &str = "guarded";

/// The protocols, each of which has a set of allowed [`sources`].
pub(super) const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

/// Names the interval set of allowed sources for a protocol. One set with the protocol in its key would do, but
/// `nft` 1.0.6 then loads the rule with a one-byte byte swap, which newer kernels refuse.
pub(super) fn sources(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "sources-tcp",
        Protocol::Udp => "sources-udp",
        Protocol::Sctp => "sources-sctp",
    }
}
