//! Virtual IPs on a LAN: each is held by one of the machines that offer to, and moves when that one fails.
//!
//! [`run`] takes the addresses that this machine could serve now. It needs `CAP_NET_ADMIN` and `CAP_NET_RAW`.
//!
//! # Rules
//! - The holder has the address on the interface whose network contains it, so the kernel answers ARP and NDP. The address has a
//!   lifetime of three seconds, and so goes by itself when the process is killed or frozen.
//! - The holder broadcasts a claim twice a second, in Ethernet frames of type `0x88b5`. After two to three seconds without one,
//!   another machine takes over and sends gratuitous ARP or unsolicited neighbor advertisements. Leases in the API were rejected:
//!   they stall whenever the store elects a leader, which is just when the API's address has to move.
//! - A holder keeps its address for as long as it offers it. Of two holders, as after a partition, the one of lower rank yields.
//! - Claims are as unauthenticated as ARP is.
//! - An address that is on no Ethernet network of this machine is not held here.

mod driver;
mod election;
mod frame;
mod link;

pub use driver::run;
