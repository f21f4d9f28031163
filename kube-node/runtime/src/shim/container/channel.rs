//! The socket over which forked children report a container's startup to the shim.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::retry_on_intr;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use rustix::process::Pid;

use super::{Result, SetupError};

/// The maximum length of an error message, in bytes. Longer messages are truncated.
const MAX_ERROR_BYTES: usize = 4096;

/// A startup message from a forked child to the shim.
#[derive(Debug)]
pub(super) enum StartupMessage {
    /// The container process was forked with this PID.
    Forked(Pid),
    /// The master side of the container's pty.
    Terminal(OwnedFd),
    /// The container's mounts exist, and the child waits for `Ready` or `Failed` from the shim.
    Created,
    /// Setup is complete, and the child is about to call `exec`.
    Ready,
    /// Startup failed with this error message.
    Failed(String),
}

impl StartupMessage {
    const FORKED: u8 = 1;
    const TERMINAL: u8 = 2;
    const READY: u8 = 3;
    const FAILED: u8 = 4;
    const CREATED: u8 = 5;

    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Forked(pid) => [&[Self::FORKED][..], &pid.as_raw_nonzero().get().to_ne_bytes()].concat(),
            Self::Terminal(_) => vec![Self::TERMINAL],
            Self::Created => vec![Self::CREATED],
            Self::Ready => vec![Self::READY],
            Self::Failed(text) => {
                let text = text.as_bytes();
                [&[Self::FAILED][..], text.get(..MAX_ERROR_BYTES).unwrap_or(text)].concat()
            }
        }
    }

    fn decode(data: &[u8], descriptor: Option<OwnedFd>) -> Option<Self> {
        let (kind, rest) = data.split_first()?;
        match (*kind, descriptor) {
            (Self::FORKED, _) => {
                Some(Self::Forked(Pid::from_raw(i32::from_ne_bytes(rest.try_into().ok()?))?))
            }
            (Self::TERMINAL, Some(descriptor)) => Some(Self::Terminal(descriptor)),
            (Self::CREATED, _) => Some(Self::Created),
            (Self::READY, _) => Some(Self::Ready),
            (Self::FAILED, _) => Some(Self::Failed(String::from_utf8_lossy(rest).into_owned())),
            _ => None,
        }
    }
}

/// One end of the startup socket pair. It is closed automatically on `exec`.
#[derive(Debug)]
pub(super) struct StartupChannel(OwnedFd);

impl StartupChannel {
    pub(super) fn pair() -> io::Result<(Self, Self)> {
        let (one, other) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((Self(one), Self(other)))
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    pub(super) fn send(&self, message: &StartupMessage) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let descriptors;
        if let StartupMessage::Terminal(master) = message {
            descriptors = [master.as_fd()];
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
        }
        let data = message.encode();
        retry_on_intr(|| sendmsg(&self.0, &[IoSlice::new(&data)], &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// Reports the outcome of a step to the other end, which waits in [`receive_outcome`](Self::receive_outcome).
    pub(super) fn send_outcome(&self, outcome: Result<()>) -> io::Result<()> {
        match outcome {
            Ok(()) => self.send(&StartupMessage::Ready),
            Err(error) => self.send(&StartupMessage::Failed(error.to_string())),
        }
    }

    pub(super) fn receive_outcome(&self) -> Result<()> {
        match self.receive() {
            Ok(Some(StartupMessage::Ready)) => Ok(()),
            Ok(Some(StartupMessage::Failed(message))) => Err(SetupError::Reported { message }),
            _ => Err(SetupError::NoOutcome),
        }
    }

    /// Receives the next message, or `None` once all copies of the other end are closed.
    pub(super) fn receive(&self) -> io::Result<Option<StartupMessage>> {
        let mut data = [0; MAX_ERROR_BYTES + 1];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let received = retry_on_intr(|| {
            recvmsg(&self.0, &mut [IoSliceMut::new(&mut data)], &mut control, RecvFlags::CMSG_CLOEXEC)
        })?;
        if received.bytes == 0 {
            return Ok(None);
        }
        let descriptor = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        let message = StartupMessage::decode(data.get(..received.bytes).unwrap_or_default(), descriptor);
        message.map(Some).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_channel_delivers_messages_then_eof() {
        let (ours, theirs) = StartupChannel::pair().unwrap();
        let file = std::fs::File::open("/dev/null").unwrap();
        let long = "x".repeat(MAX_ERROR_BYTES + 100);
        let pid = rustix::process::getpid();
        for message in [
            StartupMessage::Forked(pid),
            StartupMessage::Terminal(file.into()),
            StartupMessage::Ready,
            StartupMessage::Failed(long.clone()),
        ] {
            theirs.send(&message).unwrap();
        }
        drop(theirs);
        assert!(matches!(ours.receive().unwrap(), Some(StartupMessage::Forked(forked)) if forked == pid));
        assert!(matches!(ours.receive().unwrap(), Some(StartupMessage::Terminal(_))));
        assert!(matches!(ours.receive().unwrap(), Some(StartupMessage::Ready)));
        assert!(
            matches!(ours.receive().unwrap(), Some(StartupMessage::Failed(text)) if text == long[..MAX_ERROR_BYTES])
        );
        assert!(ours.receive().unwrap().is_none());
    }
}
