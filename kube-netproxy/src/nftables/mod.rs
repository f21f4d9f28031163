//! The kernel's packet filter as a dataplane, over netlink; no `nft` program is involved.
//!
//! # Layout
//! One table per IP family, named `kube-netproxy`, whose size in chains and rules does not depend on the number of services:
//!
//! - `services` (map): address, protocol and port → number of the chain for that many endpoints, or for a refusal. Node ports
//!   are in it under the unspecified address. `steps` (map): number → chain.
//! - `endpoints` (map): address, protocol, port and slot → endpoint. A chain `b3` holds one rule, "dnat to the endpoint of a
//!   random slot of three", for all services with three endpoints.
//! - `inside`, `outside` (maps): for `externalTrafficPolicy: Local`, the two ways on from `services`, and
//!   `targets` (map), which is for them what `steps` is for `services` (one map for both would make a loop).
//! - With `sessionAffinity: ClientIP` each endpoint has a number that it keeps, and no later one gets: `members` (map): address, protocol,
//!   port and slot → number, by which `endpoints` has it then. `affinity` (map filled by packets): client and service → number.
//! - `hairpin` (set): endpoints on this node, which are masqueraded when they reach themselves.
//!
//! - `guarded` (set): addresses that only some sources may use; `sources` (set of ranges): which.
//! - `addresses` (set): cluster IPs. What is still on its way to one of them, or to the range that they are from, after all that
//!   is refused or dropped in the chain `stray`.
//!
//! A chain that nothing leads to any more stays until there are 64 of them. Otherwise the tables depend on the ruleset alone, not on what was
//! before, but for the order of endpoints and the sizes of large maps (see `room`).
//!
//! Network policies have tables of their own, `kube-netpolicy`; see `policy`.
//!
//! So the change of one endpoint costs one element, and a new connection costs three hash lookups, whatever the number of services.

mod chain;
mod conntrack;
mod dataplane;
mod diff;
mod element;
mod expr;
mod layout;
mod object;
mod policy;
mod room;

pub use dataplane::Nftables;
