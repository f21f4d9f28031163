//! The nftables dataplane. It talks to the kernel over netlink, without the `nft` binary.
//!
//! # Layout
//! There is one table per IP family, named `kube-netproxy`. Its number of chains and rules does not depend on
//! the number of Services:
//!
//! - `services` (map): address, protocol and port → ID of the chain for that number of endpoints, or of the
//!   reject chain. Node ports are keyed by the unspecified address. `steps` (map): chain ID → chain.
//! - `endpoints` (map): address, protocol, port and endpoint index → endpoint. For example, chain `b3` serves
//!   all Services with three endpoints, with one rule: DNAT to the endpoint at a random index out of three.
//! - `inside`, `outside` (maps): for `externalTrafficPolicy: Local`, the chain IDs for internal and external
//!   traffic. `targets` (map) resolves these IDs as `steps` does for `services`; a single map for both would
//!   form a loop.
//! - With `sessionAffinity: ClientIP` each endpoint has a stable ID that is never reused, and `endpoints` is
//!   keyed by that ID. `members` (map): address, protocol, port and endpoint index → endpoint ID. `affinity`
//!   (dynamic map): Service and client → endpoint ID.
//! - `hairpin` (set): endpoints on this node, whose traffic is masqueraded when they connect to themselves
//!   through a Service.
//! - `guarded` (set): addresses restricted by `loadBalancerSourceRanges`. The chain `restrict` looks their
//!   clients up in `sources-tcp`, `sources-udp` or `sources-sctp` (interval sets).
//! - `addresses` (set): cluster IPs. The chain `stray` rejects packets to these IPs that were not DNATed, and
//!   drops packets to the rest of the Service CIDRs.
//!
//! Unreferenced chains are kept until there are more than 64. Apart from those, the order of endpoints and
//! the sizes of large maps (see `capacity`), the tables depend only on the current ruleset, not on its
//! history.
//!
//! Network policies use separate tables, named `kube-netpolicy`; see `policy`.
//!
//! With this layout, changing one endpoint updates one element, and a new connection costs three hash
//! lookups, regardless of the number of Services.

mod capacity;
mod chain;
mod conntrack;
mod dataplane;
mod diff;
mod element;
mod expr;
mod ingress_proxy;
mod ip_block;
mod layout;
mod map;
mod object;
mod per_family;
mod policy;
mod worker;

pub use dataplane::Nftables;
