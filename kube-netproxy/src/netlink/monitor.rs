//! Monitors nftables for changes made by other processes.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{self, AddressFamily, RecvFlags, SocketFlags, SocketType, sockopt};
use tokio::io::Interest;

use super::socket::{MessageIter, socket_port_id};
use crate::{Error, Result};

/// Multicast group mask for `NFNLGRP_NFTABLES`.
const NFTABLES_GROUP: u32 = 1 << 6;
const SUBSYSTEM: u16 = 10;
/// `NFT_MSG_NEWGEN`, which ends a transaction and names no table.
const NEW_GENERATION: u16 = SUBSYSTEM << 8 | 15;

/// Monitors nftables for changes made by other processes, in the network namespace in which it was opened.
///
/// The kernel sends an event for every changed element of every table. That is cheap for small changes, but
/// callers should [unsubscribe](NftablesMonitor::set_subscribed) during a large transaction of their own.
#[derive(Debug)]
pub(crate) struct NftablesMonitor {
    fd: OwnedFd,
    port_id: u32,
    subscribed: AtomicBool,
}

impl NftablesMonitor {
    pub(crate) fn open() -> Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let fd = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::NETFILTER))
            .map_err(|e| Error::io("open a netfilter socket")(e.into()))?;
        net::bind(&fd, &SocketAddrNetlink::new(0, 0))
            .map_err(|e| Error::io("bind a netfilter socket")(e.into()))?;
        // Enlarge the receive buffer if permitted. A smaller buffer overflows more often, and each overflow
        // is treated as an external change to the rules.
        let _ = sockopt::set_socket_recv_buffer_size_force(&fd, 4 << 20);
        Ok(Self { port_id: socket_port_id(&fd)?, fd, subscribed: AtomicBool::new(false) })
    }

    /// Subscribes to nftables events, or unsubscribes. If the kernel denies the subscription, no events arrive.
    pub(crate) fn set_subscribed(&self, subscribed: bool) {
        if self.subscribed.swap(subscribed, Ordering::Relaxed) != subscribed {
            // Binding an already bound netlink socket again changes its multicast groups.
            let groups = if subscribed { NFTABLES_GROUP } else { 0 };
            if let Err(error) = net::bind(&self.fd, &SocketAddrNetlink::new(self.port_id, groups)) {
                tracing::debug!(%error, "failed to update the subscription to nftables events");
            }
        }
    }

    /// Waits until a socket other than `own_port_id` has changed one of `tables`, or may have because events
    /// were lost. Requires a tokio runtime.
    pub(crate) async fn changed(&self, own_port_id: u32, tables: &[&str]) -> std::io::Result<()> {
        // Tokio has no netlink socket type. `UnixDatagram` works as a stand-in because only read readiness is used.
        let socket = tokio::net::UnixDatagram::from_std(UnixDatagram::from(self.fd.try_clone()?))?;
        loop {
            socket.readable().await?;
            let mut external = false;
            let _: std::io::Result<()> = socket.try_io(Interest::READABLE, || {
                external = self.drain_events(own_port_id, tables);
                Err(ErrorKind::WouldBlock.into())
            });
            if external {
                return Ok(());
            }
        }
    }

    /// Drains the queued events, and returns whether any is an external change to one of `tables`.
    fn drain_events(&self, own_port_id: u32, tables: &[&str]) -> bool {
        let (mut buffer, mut external) = (vec![0; 64 * 1024], false);
        loop {
            match net::recv(&self.fd, buffer.as_mut_slice(), RecvFlags::DONTWAIT) {
                Ok((length, _)) => {
                    let mut messages = MessageIter(buffer.get(..length).unwrap_or_default());
                    external |= messages.any(|message| {
                        message.sender != own_port_id
                            && message.kind != NEW_GENERATION
                            && table_name(message.payload).is_some_and(|table| tables.contains(&table))
                    });
                }
                Err(Errno::INTR) => {}
                // The receive buffer overflowed, so events were lost.
                Err(Errno::NOBUFS) => external = true,
                Err(_) => return external,
            }
        }
    }
}

/// Returns the first attribute, which is the table name in every message except `NFT_MSG_NEWGEN`.
fn table_name(payload: &[u8]) -> Option<&str> {
    let attribute = payload.get(4..)?;
    let length = usize::from(u16::from_ne_bytes(*attribute.first_chunk()?));
    std::str::from_utf8(attribute.get(4..length.checked_sub(1)?)?).ok()
}
