//! A netlink socket for netfilter requests, and parsing of its responses.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, sockopt};

use super::NetlinkBatch;
use crate::{Error, Result};

const ERROR: u16 = 2;
const DONE: u16 = 3;
/// Length of `nlmsghdr`, in bytes.
const HEADER_LEN: usize = 16;

/// A netfilter netlink socket, bound to the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct NetlinkSocket {
    fd: OwnedFd,
    send_buffer: usize,
}

impl NetlinkSocket {
    /// Opens a socket in the calling thread's network namespace. The socket stays in that namespace,
    /// whichever thread uses it.
    pub(crate) fn open() -> Result<Self> {
        let flags = SocketFlags::CLOEXEC;
        let opened =
            net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::NETFILTER));
        let fd = opened.map_err(|errno| match errno {
            Errno::PROTONOSUPPORT | Errno::AFNOSUPPORT => Error::Unsupported { what: "netfilter sockets" },
            other => Error::io("open a netfilter socket")(other.into()),
        })?;
        net::bind(&fd, &netlink::SocketAddrNetlink::new(0, 0))
            .map_err(|e| Error::io("bind a netfilter socket")(e.into()))?;
        // Enlarge the receive buffer beyond the system limit if permitted. Otherwise the kernel's errors are
        // only reported less precisely.
        let _ = sockopt::set_socket_recv_buffer_size_force(&fd, 1 << 20);
        Ok(Self { fd, send_buffer: 0 })
    }

    /// Returns the socket's netlink port ID, which identifies it as the sender in nftables events.
    pub(crate) fn port_id(&self) -> Result<u32> {
        socket_port_id(&self.fd)
    }

    /// Sends a batch and checks the acknowledgements. The kernel processes the batch during `send`, so
    /// reading the replies never blocks.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] for the first message that the kernel rejected.
    pub(crate) fn execute(&mut self, batch: NetlinkBatch) -> Result<()> {
        let (bytes, last) = batch.finish();
        self.send(&bytes)?;
        let mut buffer = vec![0; 128 * 1024];
        let mut acknowledged = false;
        let mut rejected: Option<Error> = None;
        while let Some(length) = self.receive(&mut buffer)? {
            for NetlinkMessage { kind, sequence: number, payload, .. } in
                MessageIter(buffer.get(..length).unwrap_or_default())
            {
                if kind != ERROR {
                    continue;
                }
                match error_code(payload)? {
                    None => acknowledged |= number == last,
                    Some(source) => rejected = rejected.or(Some(rejection_error(number, source))),
                }
            }
        }
        match rejected {
            Some(error) => Err(error),
            None if acknowledged => Ok(()),
            None => Err(Error::Malformed { what: "netlink response: missing acknowledgement" }),
        }
    }

    /// Sends a dump request and passes each response message, without its headers, to `each`.
    pub(crate) fn dump(&mut self, batch: NetlinkBatch, mut each: impl FnMut(&[u8])) -> Result<()> {
        let (bytes, _) = batch.finish();
        self.send(&bytes)?;
        let mut buffer = vec![0; 128 * 1024];
        while let Some(length) = self.receive(&mut buffer)? {
            for NetlinkMessage { kind, sequence: number, payload, .. } in
                MessageIter(buffer.get(..length).unwrap_or_default())
            {
                match kind {
                    DONE => return Ok(()),
                    ERROR => match error_code(payload)? {
                        Some(source) => return Err(rejection_error(number, source)),
                        None => continue,
                    },
                    _ => each(payload.get(4..).unwrap_or_default()),
                }
            }
        }
        Err(Error::Malformed { what: "netlink dump: missing end marker" })
    }

    fn send(&mut self, bytes: &[u8]) -> Result<()> {
        let mut leftover = [0; 4096];
        while self.receive(&mut leftover)?.is_some() {}
        if bytes.len() > self.send_buffer {
            let size = bytes.len().max(256 * 1024);
            sockopt::set_socket_send_buffer_size_force(&self.fd, size)
                .or_else(|_| sockopt::set_socket_send_buffer_size(&self.fd, size))
                .map_err(|e| Error::io("enlarge a netlink buffer")(e.into()))?;
            self.send_buffer = size;
        }
        net::send(&self.fd, bytes, SendFlags::empty())
            .map_err(|e| Error::io("send a netlink message")(e.into()))?;
        Ok(())
    }

    /// Receives the next datagram without blocking, and returns its length.
    fn receive(&self, buffer: &mut [u8]) -> Result<Option<usize>> {
        loop {
            match net::recv(&self.fd, &mut *buffer, RecvFlags::DONTWAIT) {
                Ok((length, _)) => return Ok(Some(length)),
                Err(Errno::AGAIN) => return Ok(None),
                // `ENOBUFS` means the queue overflowed: some replies were lost, but the queued ones are still
                // valid.
                Err(Errno::INTR | Errno::NOBUFS) => {}
                Err(errno) => return Err(Error::io("receive a netlink message")(errno.into())),
            }
        }
    }
}

fn rejection_error(message: u32, source: io::Error) -> Error {
    match source.kind() {
        io::ErrorKind::PermissionDenied => Error::Denied { action: "modify netfilter rules" },
        _ => Error::Refused { message, source },
    }
}

/// Parses the error code of an acknowledgement. Returns `None` for success.
fn error_code(payload: &[u8]) -> Result<Option<io::Error>> {
    let code = payload.first_chunk().map(|bytes| i32::from_ne_bytes(*bytes));
    match code {
        None => Err(Error::Malformed { what: "netlink acknowledgement" }),
        Some(0) => Ok(None),
        Some(code) => Ok(Some(io::Error::from_raw_os_error(code.saturating_neg()))),
    }
}

/// Returns the netlink port ID that the kernel assigned to a socket.
pub(super) fn socket_port_id(fd: &OwnedFd) -> Result<u32> {
    let named = net::getsockname(fd).and_then(netlink::SocketAddrNetlink::try_from);
    Ok(named.map_err(|e| Error::io("get the address of a netfilter socket")(e.into()))?.pid())
}

/// One netlink message of a received datagram.
pub(super) struct NetlinkMessage<'a> {
    pub(super) kind: u16,
    pub(super) sequence: u32,
    /// The port ID of the socket that caused the message.
    pub(super) sender: u32,
    pub(super) payload: &'a [u8],
}

/// An iterator over the netlink messages in a datagram.
pub(super) struct MessageIter<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for MessageIter<'a> {
    type Item = NetlinkMessage<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let header = self.0.first_chunk::<HEADER_LEN>()?;
        let word = |at: usize| {
            header
                .get(at..)
                .and_then(|bytes| bytes.first_chunk())
                .map_or(0, |bytes| u32::from_ne_bytes(*bytes))
        };
        let length = word(0) as usize;
        let kind = u16::from_ne_bytes([header[4], header[5]]);
        let (number, sender) = (word(8), word(12));
        // A message truncated at the end of the buffer still has a readable header.
        let payload = self.0.get(HEADER_LEN..length.min(self.0.len()))?;
        self.0 = self.0.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(NetlinkMessage { kind, sequence: number, sender, payload })
    }
}
