//! Opens netlink sockets in network namespaces, and sends typed rtnetlink messages.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use kube_netproxy_netlink::conntrack::{self, Flow};
use kube_netproxy_netlink::message::{Ack, NetlinkBatch, ProtocolFamily};
use kube_netproxy_netlink::socket;
pub(super) use kube_netproxy_netlink::socket::NetlinkSubsystem;
use netlink_packet_core::{
    NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, NetlinkDeserializable, NetlinkMessage, NetlinkMessagePayload,
    NetlinkPayload,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::LinkMessage;
use rustix::io::Errno;
use rustix::net;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Runs `action` in the network namespace at `netns`. Uses a dedicated thread, because a thread that entered
/// a namespace must not be reused.
pub(super) fn run_in_netns<T: Send>(
    netns: &Path,
    action: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    std::thread::scope(|threads| {
        let thread = std::thread::Builder::new().spawn_scoped(threads, || {
            let namespace = File::open(netns)?;
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            action()
        })?;
        thread.join().map_err(|_| io::Error::other("the thread in the network namespace panicked"))?
    })
}

/// A netlink message with the flags that say how the kernel treats an existing object.
#[derive(Debug)]
pub(super) struct NetlinkRequest<M = RouteNetlinkMessage> {
    flags: u16,
    message: M,
}

impl NetlinkRequest {
    /// Changes or deletes an object, which needs no flags.
    pub(super) fn new(message: RouteNetlinkMessage) -> Self {
        Self { flags: 0, message }
    }

    /// Creates an object, and fails if it exists.
    pub(super) fn create(message: RouteNetlinkMessage) -> Self {
        Self { flags: NLM_F_CREATE | NLM_F_EXCL, message }
    }

    /// Creates an object without `NLM_F_EXCL`, so that a route may join others to the same destination.
    pub(super) fn create_non_exclusive(message: RouteNetlinkMessage) -> Self {
        Self { flags: NLM_F_CREATE, message }
    }

    /// Creates an object, or overwrites it if it exists.
    pub(super) fn replace(message: RouteNetlinkMessage) -> Self {
        Self { flags: NLM_F_CREATE | NLM_F_REPLACE, message }
    }
}

/// A netlink socket, which stays bound to its network namespace whichever thread uses it.
#[derive(Debug)]
pub(super) struct NetnsSocket(socket::NetlinkSocket);

impl NetnsSocket {
    /// Opens a socket to `subsystem` in the network namespace at `netns`, or in the caller's namespace.
    pub(super) fn open(netns: Option<&Path>, subsystem: NetlinkSubsystem) -> io::Result<Self> {
        let open = move || socket::NetlinkSocket::open(subsystem).map(Self).map_err(io::Error::from);
        match netns {
            Some(path) => run_in_netns(path, open),
            None => open(),
        }
    }

    /// Sends a batch, passes each reply to `on_reply`, and returns the first error.
    pub(super) fn request(
        &self,
        batch: NetlinkBatch,
        on_reply: impl FnMut(kube_netproxy_netlink::message::NetlinkMessage<'_>),
    ) -> io::Result<()> {
        Ok(self.0.request(batch, on_reply)?)
    }

    /// Deletes the conntrack entries that `is_stale` selects.
    pub(super) fn delete_flows(
        &self,
        family: ProtocolFamily,
        is_stale: impl FnMut(&Flow) -> bool,
    ) -> io::Result<()> {
        Ok(conntrack::delete_flows(&self.0, family, is_stale)?)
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

    /// Returns an interface's flags and attributes, or `None` if the kernel's reply cannot be parsed.
    pub(super) fn link(&self, index: u32) -> io::Result<Option<LinkMessage>> {
        let mut request = LinkMessage::default();
        let mut found = None;
        request.header.index = index;
        self.query(0, RouteNetlinkMessage::GetLink(request), |reply| {
            if let RouteNetlinkMessage::NewLink(link) = reply {
                found = Some(link);
            }
        })?;
        Ok(found)
    }

    /// Sends one message, treating the `ignored` errnos as success.
    pub(super) fn execute_ignoring(&self, message: NetlinkRequest, ignored: &[Errno]) -> io::Result<()> {
        match self.execute(vec![message]) {
            Err(error) if Errno::from_io_error(&error).is_some_and(|errno| ignored.contains(&errno)) => {
                Ok(())
            }
            done => done,
        }
    }

    /// Sends the messages in one datagram, adding `REQUEST` and `ACK` to their flags, and returns the first
    /// error.
    pub(super) fn execute(&self, messages: Vec<NetlinkRequest>) -> io::Result<()> {
        self.request(encode(messages)?, |_| {})
    }

    /// Sends a request, adding `REQUEST` and `ACK` to its flags, and passes each parsable reply to `on_reply`.
    pub(super) fn query<M: NetlinkMessagePayload + NetlinkDeserializable>(
        &self,
        flags: u16,
        request: M,
        mut on_reply: impl FnMut(M),
    ) -> io::Result<()> {
        self.request(encode([NetlinkRequest { flags, message: request }])?, |message| {
            let reply = NetlinkMessage::deserialize(message.bytes).map(NetlinkMessage::into_parts);
            if let Ok((_, NetlinkPayload::InnerMessage(reply))) = reply {
                on_reply(reply);
            }
        })
    }
}

fn encode<M: NetlinkMessagePayload>(
    messages: impl IntoIterator<Item = NetlinkRequest<M>>,
) -> io::Result<NetlinkBatch> {
    let mut batch = NetlinkBatch::non_atomic(Ack::Each);
    for NetlinkRequest { flags, message } in messages {
        let mut payload = Vec::new();
        message.emit(&mut payload).map_err(io::Error::other)?;
        batch.raw_message(message.message_type(), flags, |out| out.raw(&payload));
    }
    Ok(batch)
}
