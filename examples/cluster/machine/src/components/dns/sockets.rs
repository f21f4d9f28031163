//! The sockets of a node's DNS server, which pass from each process that answers on them to the next.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr as UnixAddress, UnixListener, UnixStream};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};

/// The name of the control socket. It is abstract rather than a file of the data directory, so that it has the
/// same scope as the DNS port: the network namespace.
const CONTROL_NAME: &str = "cluster-dns-standby";
const CONTROL_MESSAGE_BYTES: usize = rustix::cmsg_space!(ScmRights(3));

#[derive(Debug)]
pub(super) struct DnsSockets {
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
    /// The socket on which an active standby hands over these sockets.
    pub(super) control: UnixListener,
}

pub(super) fn control_address() -> io::Result<UnixAddress> {
    UnixAddress::from_abstract_name(CONTROL_NAME)
}

/// Fails unless the peer runs as this process's user. An abstract socket has no file permissions.
pub(super) fn check_peer(stream: &UnixStream) -> io::Result<()> {
    let peer = rustix::net::sockopt::socket_peercred(stream)?;
    if peer.uid != rustix::process::geteuid() {
        return Err(io::Error::other("the peer runs as another user"));
    }
    Ok(())
}

impl DnsSockets {
    pub(super) fn bind(address: SocketAddr, control: UnixListener) -> io::Result<Self> {
        let sockets = Self { tcp: TcpListener::bind(address)?, udp: UdpSocket::bind(address)?, control };
        sockets.udp.set_nonblocking(true)?;
        sockets.tcp.set_nonblocking(true)?;
        sockets.control.set_nonblocking(true)?;
        Ok(sockets)
    }

    /// Duplicates the DNS sockets for the current runtime.
    pub(super) fn register(&self) -> io::Result<(tokio::net::UdpSocket, tokio::net::TcpListener)> {
        let udp = tokio::net::UdpSocket::from_std(self.udp.try_clone()?)?;
        let tcp = tokio::net::TcpListener::from_std(self.tcp.try_clone()?)?;
        Ok((udp, tcp))
    }

    /// Sends duplicates of the sockets to the peer of `stream`.
    pub(super) fn send(&self, stream: &UnixStream) -> io::Result<()> {
        let descriptors = [self.udp.as_fd(), self.tcp.as_fd(), self.control.as_fd()];
        let mut space = [MaybeUninit::uninit(); CONTROL_MESSAGE_BYTES];
        let mut message = SendAncillaryBuffer::new(&mut space);
        message.push(SendAncillaryMessage::ScmRights(&descriptors));

        // A stream socket carries descriptors only together with at least one byte of data.
        rustix::net::sendmsg(stream, &[IoSlice::new(&[0])], &mut message, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Receives the sockets that the peer of `stream` has [sent](Self::send).
    pub(super) fn receive(stream: &UnixStream) -> io::Result<Self> {
        let mut space = [MaybeUninit::uninit(); CONTROL_MESSAGE_BYTES];
        let mut message = RecvAncillaryBuffer::new(&mut space);
        rustix::io::retry_on_intr(|| {
            rustix::net::recvmsg(
                stream,
                &mut [IoSliceMut::new(&mut [0])],
                &mut message,
                RecvFlags::CMSG_CLOEXEC,
            )
        })?;

        let descriptors = match message.drain().next() {
            Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
            _ => Vec::new(),
        };
        let [udp, tcp, control] =
            <[_; 3]>::try_from(descriptors).map_err(|_| io::Error::other("no sockets received"))?;
        Ok(Self { udp: udp.into(), tcp: tcp.into(), control: control.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dns_query_sent_during_handover_reaches_next_process() {
        let dir = tempfile::tempdir().unwrap();
        let (sender, receiver) = UnixStream::pair().unwrap();
        let control = UnixListener::bind(dir.path().join("control")).unwrap();
        let sockets = DnsSockets::bind(([127, 0, 0, 1], 0).into(), control).unwrap();
        let address = sockets.udp.local_addr().unwrap();
        sockets.send(&sender).unwrap();
        drop(sockets);
        UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"query", address).unwrap();
        check_peer(&receiver).unwrap();
        let (udp, _) = DnsSockets::receive(&receiver).unwrap().register().unwrap();
        assert_eq!(udp.recv(&mut [0; 8]).await.unwrap(), 5);
        drop(sender);
        assert!(DnsSockets::receive(&receiver).is_err());
    }
}
