//! Synchronous netlink requests.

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

/// Length of `nlmsghdr`, and the types of messages that begin with an error's number: one that acknowledges or refuses, and a list's end.
const HEADER: usize = 16;
const ERROR: u16 = 2;
const DONE: u16 = 3;

/// Runs `act` in the network namespace at `netns`, on a thread of its own: a thread that has entered a namespace is not given back.
pub(super) fn within<T: Send>(netns: &Path, act: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let enter = || {
        let namespace = File::open(netns)?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        act()
    };
    let broken = |_| io::Error::other("the thread in the network namespace panicked");
    std::thread::scope(|threads| threads.spawn(enter).join().map_err(broken)?)
}

/// Whom a socket speaks to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    /// Links, addresses and routes.
    Routing,
    /// The packet filter.
    Netfilter,
}

impl Part {
    /// Routing is number 0, which the types call the default.
    fn protocol(self) -> Option<Protocol> {
        match self {
            Self::Routing => None,
            Self::Netfilter => Some(netlink::NETFILTER),
        }
    }
}

/// A netlink socket of one network namespace; it stays there, whatever thread uses it.
#[derive(Debug)]
pub(super) struct Socket(OwnedFd);

impl Socket {
    /// Opens a socket to `part` of the kernel in the namespace at `netns`, or in the caller's.
    pub(super) fn open(netns: Option<&Path>, part: Part) -> io::Result<Self> {
        let open = move || {
            let (family, kind) = (AddressFamily::NETLINK, SocketType::RAW);
            let fd = net::socket_with(family, kind, SocketFlags::CLOEXEC, part.protocol())?;
            net::bind(&fd, &netlink::SocketAddrNetlink::new(0, 0))?;
            Ok(Self(fd))
        };
        match netns {
            Some(path) => within(path, open),
            None => open(),
        }
    }

    /// The number of the interface called `name`, `None` when there is none.
    pub(super) fn index(&self, name: &str) -> io::Result<Option<u32>> {
        match net::netdevice::name_to_index(&self.0, name) {
            Ok(index) => Ok(Some(index)),
            Err(Errno::NODEV) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// The name of an interface, `None` when it is gone.
    pub(super) fn name(&self, index: u32) -> Option<String> {
        net::netdevice::index_to_name(&self.0, index).ok()
    }

    /// Sends one message, for which these errors mean that there was nothing to do.
    pub(super) fn execute_unless<M: NetlinkSerializable>(
        &self,
        message: (u16, M),
        fine: &[Errno],
    ) -> io::Result<()> {
        match self.execute(vec![message]) {
            Err(error) if Errno::from_io_error(&error).is_some_and(|errno| fine.contains(&errno)) => Ok(()),
            done => done,
        }
    }

    /// Sends the messages, each with its flags beside `REQUEST` and `ACK`, in one packet, and fails with the first refusal. The kernel works
    /// while the packet is sent, so every answer is there when it has been.
    pub(super) fn execute<M: NetlinkSerializable>(&self, messages: Vec<(u16, M)>) -> io::Result<()> {
        let packet: Vec<u8> =
            messages.into_iter().flat_map(|(flags, message)| encode(flags, message)).collect();
        net::send(&self.0, &packet, SendFlags::empty())?;
        self.answers(|_| {})
    }

    /// Sends a question with its flags beside `REQUEST` and `ACK`, and hands on every message of the answer that can be read.
    pub(super) fn ask<M: NetlinkSerializable + NetlinkDeserializable>(
        &self,
        flags: u16,
        question: M,
        mut take: impl FnMut(M),
    ) -> io::Result<()> {
        self.ask_raw(flags, question, |message| {
            let answer = NetlinkMessage::deserialize(message).map(NetlinkMessage::into_parts);
            if let Ok((_, NetlinkPayload::InnerMessage(answer))) = answer {
                take(answer);
            }
        })
    }

    /// Sends a question, and hands on the bytes of every message of the answer but its end.
    pub(super) fn ask_raw(
        &self,
        flags: u16,
        question: impl NetlinkSerializable,
        mut take: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        net::send(&self.0, &encode(flags, question), SendFlags::empty())?;
        self.answers(|message| {
            if !matches!(kind(message), Some(ERROR | DONE)) {
                take(message);
            }
        })
    }

    /// Reads every answer there is. The next part of a long list is there as soon as one has been read.
    fn answers(&self, mut each: impl FnMut(&[u8])) -> io::Result<()> {
        let mut answer = vec![0; 64 * 1024];
        let mut refusal = None;
        loop {
            match net::recv(&self.0, &mut answer[..], RecvFlags::DONTWAIT) {
                Ok((length, _)) => {
                    for message in messages(answer.get(..length).unwrap_or_default()) {
                        refusal = refusal.or(refused(message));
                        each(message);
                    }
                }
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return refusal.map_or(Ok(()), Err),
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

/// The messages of a packet.
fn messages(mut packet: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let header = packet.first_chunk::<HEADER>()?;
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let message = packet.get(..length.max(HEADER)).unwrap_or(packet);
        packet = packet.get(length.max(HEADER).next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

fn kind(message: &[u8]) -> Option<u16> {
    message.get(4..6).and_then(<[u8]>::first_chunk).map(|kind| u16::from_ne_bytes(*kind))
}

/// What a message refuses, if it does.
fn refused(message: &[u8]) -> Option<io::Error> {
    let kind = kind(message)?;
    let code =
        message.get(HEADER..).and_then(<[u8]>::first_chunk).map_or(0, |code| i32::from_ne_bytes(*code));
    let refuses = matches!(kind, ERROR | DONE) && code < 0;
    refuses.then(|| io::Error::from_raw_os_error(code.saturating_neg()))
}
