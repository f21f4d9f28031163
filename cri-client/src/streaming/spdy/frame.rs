//! The SPDY frames that Kubernetes uses.

use bytes::Bytes;

/// The headers of a SPDY stream, with lowercase names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(pub(super) Vec<(String, String)>);

impl Headers {
    /// Returns the value of the header `name`, which must be lowercase.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }
}

impl<const N: usize> From<[(&str, &str); N]> for Headers {
    fn from(pairs: [(&str, &str); N]) -> Self {
        Self(pairs.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).into())
    }
}

/// A SPDY frame. `is_last` is the FIN flag: the sender sends nothing more on the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// `SYN_STREAM`, which opens a stream.
    SynStream { id: u32, headers: Headers, is_last: bool },
    /// `SYN_REPLY`, which accepts a stream.
    SynReply { id: u32, is_last: bool },
    /// A `DATA` frame, or a chunk of one.
    Data { id: u32, data: Bytes, is_last: bool },
    /// `RST_STREAM`, which aborts a stream.
    Reset { id: u32, status: u32 },
    /// `PING`, with its ID.
    Ping(u32),
    /// `GOAWAY`, which ends the session.
    GoAway,
    /// An ignored frame, such as `SETTINGS`, `HEADERS` or `WINDOW_UPDATE`.
    Ignored,
}

// `RST_STREAM` status codes.
pub(super) const REFUSED_STREAM: u32 = 3;
pub(super) const CANCEL: u32 = 5;

/// A protocol error: the input is not valid SPDY/3 or exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error("unsupported SPDY version, expected 3")]
    Version,
    #[error("control frame exceeds 16 KiB")]
    FrameTooLarge,
    #[error("control frame is too short")]
    FrameTooShort,
    #[error("headers exceed 16 KiB")]
    HeadersTooLarge,
    #[error("failed to decompress headers")]
    MalformedHeaders,
    #[error("stream ID is out of sequence")]
    StreamId,
    #[error("control frame queue is full: peer is not reading replies")]
    ControlQueueFull,
}

impl From<ProtocolError> for std::io::Error {
    fn from(error: ProtocolError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}
