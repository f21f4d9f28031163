//! A synchronous netlink client.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_REQUEST, NetlinkDeserializable, NetlinkHeader, NetlinkMessage, NetlinkPayload,
    NetlinkSerializable,
};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The length of a netlink message header (`nlmsghdr`) in bytes.
const HEADER_LEN: usize = 16;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;

/// Runs `action` in the network namespace at `netns`. Uses a dedicated thread, because a thread that entered
/// a namespace must not be reused.
pub(super) fn run_in_netns<T: Send>(
    netns: &Path,
    action: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let enter = || {
        let namespace = File::open(netns)?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        action()
    };
    let broken = |_| io::Error::other("the thread in the network namespace panicked");
    std::thread::scope(|threads| threads.spawn(enter).join().map_err(broken)?)
}

/// The kernel subsystem that a netlink socket talks to.
#[derive(Clone, Copy, Debug)]
pub(super) enum NetlinkSubsystem {
    /// `NETLINK_ROUTE`: links, addresses and routes.
    Routing,
    /// `NETLINK_NETFILTER`: nftables.
    Netfilter,
}

impl NetlinkSubsystem {
    /// Returns the socket protocol. `NETLINK_ROUTE` is 0, which rustix represents as `None`.
    fn protocol(self) -> Option<Protocol> {
        match self {
            Self::Routing => None,
            Self::Netfilter => Some(netlink::NETFILTER),
        }
    }
}

/// A netlink socket, which stays bound to its network namespace whichever thread uses it.
#[derive(Debug)]
pub(super) struct NetlinkSocket(OwnedFd);

impl NetlinkSocket {
    /// Opens a socket to `subsystem` in the network namespace at `netns`, or in the caller's namespace.
    pub(super) fn open(netns: Option<&Path>, subsystem: NetlinkSubsystem) -> io::Result<Self> {
        let open = move || {
            let (family, kind) = (AddressFamily::NETLINK, SocketType::RAW);
            let fd = net::socket_with(family, kind, SocketFlags::CLOEXEC, subsystem.protocol())?;
            net::bind(&fd, &netlink::SocketAddrNetlink::new(0, 0))?;
            Ok(Self(fd))
        };
        match netns {
            Some(path) => run_in_netns(path, open),
            None => open(),
        }
    }

    /// Returns the index of the interface called `name`, or `None` if it does not exist.
    pub(super) fn interface_index(&self, name: &str) -> io::Result<Option<u32>> {
        match net::netdevice::name_to_index(&self.0, name) {
            Ok(index) => Ok(Some(index)),
            Err(Errno::NODEV) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns an interface's name, or `None` if it no longer exists.
    pub(super) fn interface_name(&self, index: u32) -> Option<String> {
        net::netdevice::index_to_name(&self.0, index).ok()
    }

    /// Sends one message, treating the `ignored` errnos as success.
    pub(super) fn execute_ignoring<M: NetlinkSerializable>(
        &self,
        message: (u16, M),
        ignored: &[Errno],
    ) -> io::Result<()> {
        match self.execute(vec![message]) {
            Err(error) if Errno::from_io_error(&error).is_some_and(|errno| ignored.contains(&errno)) => {
                Ok(())
            }
            done => done,
        }
    }

    /// Sends the messages in one datagram, adding `REQUEST` and `ACK` to their flags, and returns the first
    /// error. The kernel processes them during `send`, so all replies are available when it returns.
    pub(super) fn execute<M: NetlinkSerializable>(&self, messages: Vec<(u16, M)>) -> io::Result<()> {
        let packet: Vec<u8> =
            messages.into_iter().flat_map(|(flags, message)| encode(flags, message)).collect();
        net::send(&self.0, &packet, SendFlags::empty())?;
        self.read_replies(|_| {})
    }

    /// Sends a request, adding `REQUEST` and `ACK` to its flags, and passes each parsable reply to `on_reply`.
    pub(super) fn query<M: NetlinkSerializable + NetlinkDeserializable>(
        &self,
        flags: u16,
        request: M,
        mut on_reply: impl FnMut(M),
    ) -> io::Result<()> {
        self.query_raw(flags, request, |message| {
            let reply = NetlinkMessage::deserialize(message).map(NetlinkMessage::into_parts);
            if let Ok((_, NetlinkPayload::InnerMessage(reply))) = reply {
                on_reply(reply);
            }
        })
    }

    /// Sends a request and passes the raw bytes of each reply, except the final ACK or `DONE`, to `on_reply`.
    pub(super) fn query_raw(
        &self,
        flags: u16,
        request: impl NetlinkSerializable,
        mut on_reply: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        net::send(&self.0, &encode(flags, request), SendFlags::empty())?;
        self.read_replies(|message| {
            if !matches!(message_type(message), Some(NLMSG_ERROR | NLMSG_DONE)) {
                on_reply(message);
            }
        })
    }

    /// Reads all pending replies without blocking. The kernel queues the next part of a dump as soon as the
    /// previous part is read.
    fn read_replies(&self, mut on_reply: impl FnMut(&[u8])) -> io::Result<()> {
        let mut buffer = vec![0; 64 * 1024];
        let mut first_error = None;
        loop {
            match net::recv(&self.0, &mut buffer[..], RecvFlags::DONTWAIT) {
                Ok((length, _)) => {
                    for message in messages(buffer.get(..length).unwrap_or_default()) {
                        first_error = first_error.or(error_of(message));
                        on_reply(message);
                    }
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return first_error.map_or(Ok(()), Err),
                Err(errno) => return Err(errno.into()),
            }
        }
    }
}

fn encode<M: NetlinkSerializable>(flags: u16, message: M) -> Vec<u8> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | NLM_F_ACK | flags;
    let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
    message.finalize();
    let mut bytes = vec![0; message.buffer_len().next_multiple_of(4)];
    message.serialize(&mut bytes);
    bytes
}

/// Splits a datagram into netlink messages.
fn messages(mut packet: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let header = packet.first_chunk::<HEADER_LEN>()?;
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let message = packet.get(..length.max(HEADER_LEN)).unwrap_or(packet);
        packet = packet.get(length.max(HEADER_LEN).next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

fn message_type(message: &[u8]) -> Option<u16> {
    message.get(4..6).and_then(<[u8]>::first_chunk).map(|kind| u16::from_ne_bytes(*kind))
}

/// Returns the error that a netlink message reports, if any.
fn error_of(message: &[u8]) -> Option<io::Error> {
    let kind = message_type(message)?;
    let code =
        message.get(HEADER_LEN..).and_then(<[u8]>::first_chunk).map_or(0, |code| i32::from_ne_bytes(*code));
    let is_error = matches!(kind, NLMSG_ERROR | NLMSG_DONE) && code < 0;
    is_error.then(|| io::Error::from_raw_os_error(code.saturating_neg()))
}
