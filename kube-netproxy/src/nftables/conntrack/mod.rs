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
pub(super) use stale::StaleConntrackEntries;
pub(super) use sweeper::ConntrackSweeper;

const UDP: u8 = 17;
