//! Conntrack cleanup: deletes the entries of removed endpoints.
//!
//! A UDP client that reuses its source port keeps its conntrack entry alive, so its packets would go to a removed
//! endpoint for as long as it keeps sending. TCP needs no cleanup: the peer resets the connection, or it times out.
//!
//! `stale` determines which entries to delete. If the kernel can filter them itself, they are deleted with
//! the change (`filter`); otherwise the table is dumped afterwards (`dump`, `sweeper`). A dump takes about
//! ten milliseconds, as the kernel locks every hash bucket, however few are in use.

mod dump;
mod filter;
mod stale;
mod sweeper;

pub(super) use filter::delete_with_filters;
use kube_netproxy_netlink::message::MessageHeader;
pub(super) use stale::StaleConntrackEntries;
pub(super) use sweeper::ConntrackSweeper;

use super::expr::nfproto;
use crate::Family;

/// The conntrack netlink subsystem (`NFNL_SUBSYS_CTNETLINK`).
const SUBSYSTEM: u16 = 1;
const GET: u16 = 1;
const DELETE: u16 = 2;
const UDP: u8 = 17;

fn header(operation: u16, family: Family, extra_flags: u16) -> MessageHeader {
    MessageHeader { kind: SUBSYSTEM << 8 | operation, flags: extra_flags, family: nfproto(family) as u8 }
}
