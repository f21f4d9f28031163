//! Monitors nftables for changes made by other processes.

use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};

use kube_netproxy_netlink::attribute::find_attribute;
use kube_netproxy_netlink::message::NetlinkMessage;
use kube_netproxy_netlink::socket::NetlinkSocket;
use kube_netproxy_netlink::table::SUBSYSTEM;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{self, sockopt};
use tokio::io::Interest;

use super::NetfilterSocket;
use crate::Result;

/// Multicast group mask for `NFNLGRP_NFTABLES`.
const NFTABLES_GROUP: u32 = 1 << 6;
/// `NFT_MSG_NEWGEN`, which ends a transaction and names no table.
const NEW_GENERATION: u16 = SUBSYSTEM << 8 | 15;
/// The attribute that names the table, in every message except `NFT_MSG_NEWGEN`.
const TABLE_ATTRIBUTE: u16 = 1;
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
const READ_BUFFER_BYTES: usize = 64 * 1024;

/// Monitors nftables for changes made by other processes, in the network namespace in which it was opened.
///
/// The kernel sends an event for every changed element of every table. That is cheap for small changes, but
/// callers should [unsubscribe](NftablesMonitor::set_subscribed) during a large transaction of their own.
#[derive(Debug)]
pub(crate) struct NftablesMonitor {
    socket: NetlinkSocket,
    port_id: u32,
    subscribed: AtomicBool,
}

impl NftablesMonitor {
    pub(crate) fn open() -> Result<Self> {
        let socket = NetfilterSocket::open()?;
        // Enlarge the receive buffer if permitted. A smaller buffer overflows more often, and each overflow
        // is treated as an external change to the rules.
        let _ = sockopt::set_socket_recv_buffer_size_force(&socket.0, SOCKET_BUFFER_BYTES);
        Ok(Self { port_id: socket.port_id()?, socket: socket.0, subscribed: AtomicBool::new(false) })
    }

    /// Subscribes to nftables events, or unsubscribes. If the kernel denies the subscription, no events arrive.
    pub(crate) fn set_subscribed(&self, subscribed: bool) {
        if self.subscribed.swap(subscribed, Ordering::Relaxed) != subscribed {
            // Binding an already bound netlink socket again changes its multicast groups.
            let groups = if subscribed { NFTABLES_GROUP } else { 0 };
            if let Err(error) = net::bind(&self.socket, &SocketAddrNetlink::new(self.port_id, groups)) {
                tracing::debug!(%error, "failed to update the subscription to nftables events");
            }
        }
    }

    /// Waits until a socket other than `own_port_id` has changed a watched table, or may have because events
    /// were lost. Requires a tokio runtime.
    pub(crate) async fn changed(
        &self,
        own_port_id: u32,
        is_watched: impl Fn(&str) -> bool,
    ) -> std::io::Result<()> {
        // Tokio has no netlink socket type. `UnixDatagram` works as a stand-in because only read readiness is used.
        let descriptor = self.socket.as_fd().try_clone_to_owned()?;
        let socket = tokio::net::UnixDatagram::from_std(UnixDatagram::from(descriptor))?;

        loop {
            socket.readable().await?;
            let mut external = false;
            // `WouldBlock` tells tokio that the socket is drained, which clears its readiness.
            let _: std::io::Result<()> = socket.try_io(Interest::READABLE, || {
                external = self.drain_events(own_port_id, &is_watched);
                Err(ErrorKind::WouldBlock.into())
            });
            if external {
                return Ok(());
            }
        }
    }

    /// Drains the queued events, and returns whether any is an external change to a watched table.
    fn drain_events(&self, own_port_id: u32, is_watched: &impl Fn(&str) -> bool) -> bool {
        let mut buffer = vec![0; READ_BUFFER_BYTES];
        let mut external = false;
        let overflowed = self.socket.receive(&mut buffer, |message| {
            if message.sender != own_port_id
                && message.kind != NEW_GENERATION
                && table_name(message).is_some_and(is_watched)
            {
                external = true;
            }
        });
        match overflowed {
            Ok(overflowed) => external || overflowed,
            Err(error) => {
                tracing::debug!(%error, "failed to read nftables events");
                external
            }
        }
    }
}

fn table_name(message: NetlinkMessage<'_>) -> Option<&str> {
    let (_, name) = find_attribute(message.attributes(), TABLE_ATTRIBUTE)?;
    std::str::from_utf8(name.strip_suffix(b"\0")?).ok()
}
