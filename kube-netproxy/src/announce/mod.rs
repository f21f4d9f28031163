//! Virtual IPs on a LAN: each is held by one of the machines that offer it, and fails over when that machine fails.
//!
//! [`run`] takes the set of addresses that this machine can currently serve. It needs `CAP_NET_ADMIN` and
//! `CAP_NET_RAW`.
//!
//! # Rules
//! - The holder adds the address to the interface whose subnet contains it, so the kernel answers ARP and
//!   NDP. The address has a lifetime of three seconds, so it expires when the process is killed or frozen.
//! - The holder broadcasts a claim twice a second, in Ethernet frames of type `0x88b5`. After two to three
//!   seconds without a claim, another machine takes over and sends gratuitous ARP or unsolicited neighbor
//!   advertisements. Kubernetes Leases are not used: they stall whenever the store elects a leader, which is
//!   exactly when the API server's address has to move.
//! - A holder keeps its address for as long as it offers it. If there are two holders, such as after a
//!   partition, the lower-ranked holder yields.
//! - Claims are unauthenticated, like ARP.
//! - An election does not wait to ask whether another host has the address. [`probe`] does that, for a caller
//!   that is about to choose one.
//! - A machine never holds an address outside the subnets of its Ethernet interfaces.

mod driver;
mod election;
mod frame;
mod link;
mod probe;

pub use driver::run;
pub use probe::{ForeignHost, probe};
