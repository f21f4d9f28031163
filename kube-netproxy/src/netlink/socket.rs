//! A netlink socket for netfilter requests that reports this crate's errors.

use std::io;

use kube_netproxy_netlink::conntrack::{self, Flow};
use kube_netproxy_netlink::message::{NetlinkBatch, ProtocolFamily};
use kube_netproxy_netlink::socket::{NetlinkError, NetlinkSocket, NetlinkSubsystem};
use rustix::io::Errno;
use rustix::net::sockopt;

use crate::{Error, Result};

/// A netfilter netlink socket, bound to the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct NetfilterSocket(pub(super) NetlinkSocket);

impl NetfilterSocket {
    /// Opens a socket in the calling thread's network namespace.
    pub(crate) fn open() -> Result<Self> {
        NetlinkSocket::open(NetlinkSubsystem::Netfilter).map(Self).map_err(|errno| match errno {
            Errno::PROTONOSUPPORT | Errno::AFNOSUPPORT => Error::Unsupported { what: "netfilter sockets" },
            other => Error::io("open a netfilter socket")(other.into()),
        })
    }

    /// Returns the socket's netlink port ID, which identifies it as the sender in nftables events.
    pub(crate) fn port_id(&self) -> Result<u32> {
        self.0.port_id().map_err(convert_error)
    }

    /// Returns the size of the largest batch. Only root of the whole machine may exceed `net.core.wmem_max`.
    pub(crate) fn max_batch_bytes(&self) -> usize {
        const LARGE: usize = 1 << 29;
        if sockopt::set_socket_send_buffer_size_force(&self.0, LARGE).is_ok() {
            return usize::MAX;
        }
        // Without that privilege the kernel caps the size silently, so the result is read back.
        let granted = sockopt::set_socket_send_buffer_size(&self.0, LARGE);
        granted.and_then(|()| sockopt::socket_send_buffer_size(&self.0)).unwrap_or(usize::MAX)
    }

    /// Sends a batch and checks the acknowledgements.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] for the first message that the kernel rejected.
    pub(crate) fn execute(&mut self, batch: NetlinkBatch) -> Result<()> {
        self.0.request(batch, |_| {}).map_err(convert_error)
    }

    /// Deletes the conntrack entries that `is_stale` selects.
    pub(crate) fn delete_flows(
        &mut self,
        family: ProtocolFamily,
        is_stale: impl FnMut(&Flow) -> bool,
    ) -> Result<()> {
        conntrack::delete_flows(&self.0, family, is_stale).map_err(convert_error)
    }
}

fn convert_error(error: NetlinkError) -> Error {
    match error {
        NetlinkError::Rejected { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
            Error::Denied { action: "modify netfilter rules" }
        }
        NetlinkError::Rejected { sequence, source } => Error::Refused { message: sequence, source },
        NetlinkError::Io { action, source } => Error::io(action)(source),
        NetlinkError::Incomplete => Error::Malformed { what: "netlink response: missing acknowledgement" },
    }
}
