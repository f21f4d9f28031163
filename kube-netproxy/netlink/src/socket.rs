//! A synchronous netlink socket.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt};

use crate::message::{NetlinkBatch, NetlinkMessage, messages};

const ERROR: u16 = 2;
const DONE: u16 = 3;
/// The datagram size that fits into the smallest send buffer that the kernel allows, in bytes.
const MIN_SEND_BUFFER: usize = 4096;
/// The size to which the send buffer is enlarged at least, in bytes.
const LARGE_SEND_BUFFER: usize = 256 * 1024;
/// The size of the buffer for one received datagram, in bytes.
const MAX_DATAGRAM: usize = 128 * 1024;

/// The kernel subsystem that a netlink socket talks to.
#[derive(Clone, Copy, Debug)]
pub enum NetlinkSubsystem {
    /// `NETLINK_ROUTE`: links, addresses and routes.
    Routing,
    /// `NETLINK_NETFILTER`: nftables and conntrack.
    Netfilter,
    /// `NETLINK_GENERIC`: families that are looked up by name, such as WireGuard.
    Generic,
}

/// A failed netlink request.
#[derive(Debug, thiserror::Error)]
pub enum NetlinkError {
    /// The kernel rejected a message. Only the first rejection is reported.
    #[error("kernel rejected netlink message {sequence}: {source}")]
    Rejected { sequence: u32, source: io::Error },
    /// A system call failed.
    #[error("failed to {action}: {source}")]
    Io { action: &'static str, source: io::Error },
    /// Neither an acknowledgement nor the end of a dump arrived.
    #[error("missing netlink acknowledgement")]
    Incomplete,
}

impl NetlinkError {
    fn io(action: &'static str) -> impl FnOnce(Errno) -> Self {
        move |errno| Self::Io { action, source: errno.into() }
    }
}

impl From<NetlinkError> for io::Error {
    fn from(error: NetlinkError) -> Self {
        match error {
            NetlinkError::Rejected { source, .. } | NetlinkError::Io { source, .. } => source,
            incomplete @ NetlinkError::Incomplete => Self::new(io::ErrorKind::InvalidData, incomplete),
        }
    }
}

/// A non-blocking netlink socket. It stays in the network namespace in which it was opened, whichever thread
/// uses it. Requests on one socket must not overlap.
#[derive(Debug)]
pub struct NetlinkSocket(OwnedFd);

impl NetlinkSocket {
    /// Opens a socket in the calling thread's network namespace.
    pub fn open(subsystem: NetlinkSubsystem) -> Result<Self, Errno> {
        let protocol = match subsystem {
            // `NETLINK_ROUTE` is 0, which rustix represents as `None`.
            NetlinkSubsystem::Routing => None,
            NetlinkSubsystem::Netfilter => Some(netlink::NETFILTER),
            NetlinkSubsystem::Generic => Some(netlink::GENERIC),
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let fd = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
        net::bind(&fd, &SocketAddrNetlink::new(0, 0))?;
        // Enlarge the receive buffer beyond the system limit if permitted, so that fewer replies are lost.
        let _ = sockopt::set_socket_recv_buffer_size_force(&fd, 1 << 20);
        Ok(Self(fd))
    }

    /// Returns the socket's port ID, which identifies it as the sender in events.
    pub fn port_id(&self) -> Result<u32, NetlinkError> {
        let address = net::getsockname(&self.0).and_then(SocketAddrNetlink::try_from);
        Ok(address.map_err(NetlinkError::io("get the address of a netlink socket"))?.pid())
    }

    /// Sends a batch, and passes each reply other than an acknowledgement or the end of a dump to `on_reply`.
    ///
    /// Reading never blocks: the kernel processes the batch during `send`, and queues the next part of a dump
    /// as soon as the previous part is read.
    pub fn request(
        &self,
        batch: NetlinkBatch,
        mut on_reply: impl FnMut(NetlinkMessage<'_>),
    ) -> Result<(), NetlinkError> {
        let (bytes, last) = batch.finish();
        let mut buffer = Vec::with_capacity(MAX_DATAGRAM);

        // Discard the replies to an earlier request that failed before it had read them.
        self.receive_replies(&mut buffer, &mut |_| {})?;
        self.send(&bytes)?;

        let mut status = RequestStatus { last, ..RequestStatus::default() };
        let overflowed = self.receive_replies(&mut buffer, &mut |message| match message.kind {
            ERROR | DONE => status.record(message),
            _ => on_reply(message),
        })?;
        status.into_result(overflowed)
    }

    /// Like [`receive`](Self::receive), but into the spare capacity of `buffer`. Zeroing a buffer would take longer
    /// than most requests.
    fn receive_replies(
        &self,
        buffer: &mut Vec<u8>,
        on_message: &mut dyn FnMut(NetlinkMessage<'_>),
    ) -> Result<bool, NetlinkError> {
        drain(|| {
            buffer.clear();
            net::recv(&self.0, spare_capacity(buffer), RecvFlags::DONTWAIT)?;
            for message in messages(buffer) {
                on_message(message);
            }
            Ok(())
        })
    }

    /// Passes all queued messages to `on_message`. Returns whether any were lost because the queue overflowed.
    pub fn receive(
        &self,
        buffer: &mut [u8],
        mut on_message: impl FnMut(NetlinkMessage<'_>),
    ) -> Result<bool, NetlinkError> {
        drain(|| {
            let (length, _) = net::recv(&self.0, &mut *buffer, RecvFlags::DONTWAIT)?;
            for message in messages(buffer.get(..length).unwrap_or_default()) {
                on_message(message);
            }
            Ok(())
        })
    }

    fn send(&self, bytes: &[u8]) -> Result<(), NetlinkError> {
        // A batch must be one datagram. Only a privileged process may exceed the system's limit for the buffer.
        if bytes.len() > MIN_SEND_BUFFER {
            let size = bytes.len().max(LARGE_SEND_BUFFER);
            sockopt::set_socket_send_buffer_size_force(&self.0, size)
                .or_else(|_| sockopt::set_socket_send_buffer_size(&self.0, size))
                .map_err(NetlinkError::io("enlarge a netlink buffer"))?;
        }

        net::send(&self.0, bytes, SendFlags::empty()).map_err(NetlinkError::io("send a netlink message"))?;
        Ok(())
    }
}

/// Calls `receive_one` until the queue is empty. Returns whether it had overflowed.
fn drain(mut receive_one: impl FnMut() -> Result<(), Errno>) -> Result<bool, NetlinkError> {
    let mut overflowed = false;
    loop {
        match receive_one() {
            Ok(()) | Err(Errno::INTR) => {}
            Err(Errno::NOBUFS) => overflowed = true,
            Err(Errno::AGAIN) => return Ok(overflowed),
            Err(errno) => return Err(NetlinkError::io("receive a netlink message")(errno)),
        }
    }
}

impl AsFd for NetlinkSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The result of a request, collected from its `NLMSG_ERROR` and `NLMSG_DONE` replies.
#[derive(Default)]
struct RequestStatus {
    /// The sequence number of the request's last message.
    last: u32,
    is_complete: bool,
    rejection: Option<NetlinkError>,
}

impl RequestStatus {
    fn record(&mut self, message: NetlinkMessage<'_>) {
        match message.payload().first_chunk().map(|code| i32::from_ne_bytes(*code)) {
            Some(code) if code < 0 => {
                let source = io::Error::from_raw_os_error(code.saturating_neg());
                self.rejection.get_or_insert(NetlinkError::Rejected { sequence: message.sequence, source });
            }
            code => {
                self.is_complete |=
                    message.kind == DONE || (code == Some(0) && message.sequence == self.last);
            }
        }
    }

    fn into_result(self, overflowed: bool) -> Result<(), NetlinkError> {
        match self.rejection {
            Some(rejection) => Err(rejection),
            // One of the lost replies may have been a rejection.
            None if overflowed => Err(NetlinkError::io("receive a netlink message")(Errno::NOBUFS)),
            None if self.is_complete => Ok(()),
            None => Err(NetlinkError::Incomplete),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Ack;

    /// Checks the result of a request of two messages. Replies are numbered from zero.
    #[track_caller]
    fn check(replies: &[(u16, i32)], overflowed: bool, expected: &str) {
        let mut batch = NetlinkBatch::non_atomic(Ack::Last);
        for (kind, code) in replies {
            batch.raw_message(*kind, 0, |out| out.raw(&code.to_ne_bytes()));
        }
        let mut status = RequestStatus { last: 1, ..RequestStatus::default() };
        messages(&batch.finish().0).for_each(|message| status.record(message));
        let result =
            status.into_result(overflowed).map_or_else(|error| error.to_string(), |()| "ok".to_owned());
        assert!(result.starts_with(expected), "{result}");
    }

    #[test]
    fn netlink_replies_decide_the_result() {
        check(&[(ERROR, 0), (ERROR, 0)], false, "ok");
        check(&[(DONE, 0)], false, "ok");
        check(&[(ERROR, 0)], false, "missing");
        check(&[(DONE, -2)], false, "kernel rejected netlink message 0");
        check(&[(ERROR, 0), (ERROR, -2), (ERROR, -17)], true, "kernel rejected netlink message 1");
        check(&[(ERROR, 0), (ERROR, 0)], true, "failed to receive");
    }
}
