//! Hears of changes that others make to the packet filter.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{self, AddressFamily, RecvFlags, SocketFlags, SocketType, sockopt};
use tokio::io::Interest;

use super::socket::{Messages, number_of};
use crate::{Error, Result};

/// The bit of `NFNLGRP_NFTABLES`.
const CHANGES: u32 = 1 << 6;
const SUBSYSTEM: u16 = 10;
/// Ends a transaction and is about no table.
const GENERATION: u16 = SUBSYSTEM << 8 | 15;

/// Hears of changes that others make to the packet filter, in the network namespace in which it was opened.
///
/// The kernel tells every change of every table, element by element. That costs little while little changes; during a large change of our
/// own nobody should [listen](Monitor::listen).
#[derive(Debug)]
pub(crate) struct Monitor {
    fd: OwnedFd,
    number: u32,
    listens: AtomicBool,
}

impl Monitor {
    pub(crate) fn open() -> Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let fd = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::NETFILTER))
            .map_err(|e| Error::io("open a netfilter socket")(e.into()))?;
        net::bind(&fd, &SocketAddrNetlink::new(0, 0))
            .map_err(|e| Error::io("bind a netfilter socket")(e.into()))?;
        // With less room more changes are taken for ours to heal.
        let _ = sockopt::set_socket_recv_buffer_size_force(&fd, 4 << 20);
        Ok(Self { number: number_of(&fd)?, fd, listens: AtomicBool::new(false) })
    }

    /// Begins to listen, or stops. Where the kernel does not allow it nothing is ever heard.
    pub(crate) fn listen(&self, listens: bool) {
        if self.listens.swap(listens, Ordering::Relaxed) != listens {
            // A bound socket may be bound again to other groups.
            let groups = if listens { CHANGES } else { 0 };
            if let Err(error) = net::bind(&self.fd, &SocketAddrNetlink::new(self.number, groups)) {
                tracing::debug!(%error, "failed to update the subscription to nftables events");
            }
        }
    }

    /// Waits until somebody but the socket with the number `ours` has changed one of the tables, or may have. Needs a tokio runtime.
    pub(crate) async fn changed(&self, ours: u32, tables: &[&str]) -> std::io::Result<()> {
        // Tokio waits for sockets of kinds that it knows. This one is as good as any: nothing is asked of it but whether there is something.
        let socket = tokio::net::UnixDatagram::from_std(UnixDatagram::from(self.fd.try_clone()?))?;
        loop {
            socket.readable().await?;
            let mut foreign = false;
            let _: std::io::Result<()> = socket.try_io(Interest::READABLE, || {
                foreign = self.heard(ours, tables);
                Err(ErrorKind::WouldBlock.into())
            });
            if foreign {
                return Ok(());
            }
        }
    }

    /// Takes in what has come.
    fn heard(&self, ours: u32, tables: &[&str]) -> bool {
        let (mut buffer, mut foreign) = (vec![0; 64 * 1024], false);
        loop {
            match net::recv(&self.fd, buffer.as_mut_slice(), RecvFlags::DONTWAIT) {
                Ok((length, _)) => {
                    let mut messages = Messages(buffer.get(..length).unwrap_or_default());
                    foreign |= messages.any(|message| {
                        message.sender != ours
                            && message.kind != GENERATION
                            && table_of(message.payload).is_some_and(|table| tables.contains(&table))
                    });
                }
                Err(Errno::INTR) => {}
                // More came than there was room for.
                Err(Errno::NOBUFS) => foreign = true,
                Err(_) => return foreign,
            }
        }
    }
}

/// The first attribute, which names the table in every message but that about generations.
fn table_of(payload: &[u8]) -> Option<&str> {
    let attribute = payload.get(4..)?;
    let length = usize::from(u16::from_ne_bytes(*attribute.first_chunk()?));
    std::str::from_utf8(attribute.get(4..length.checked_sub(1)?)?).ok()
}
