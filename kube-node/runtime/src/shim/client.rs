//! The kubelet's client for a pod's shim.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kube_node_seam::{Error, Result};
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::descriptor;
use super::entry::{SOCKET_NAME, short_socket_path};
use super::protocol::{
    Frame, FrameKind, HEADER_LEN, MALFORMED_REQUEST, Reply, Request, ShimStatus, encode, parse_header,
};

/// The time after which an unresponsive shim is considered dead. Matches the kubelet's `runtimeRequestTimeout`.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// A client for one shim. Cheap to clone. Each request uses its own connection, so requests never block each
/// other in the client.
#[derive(Clone, Debug)]
pub struct ShimClient {
    socket: Arc<Path>,
}

impl ShimClient {
    /// Creates a client for the shim in `dir`, without connecting.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { socket: dir.join(SOCKET_NAME).into() }
    }

    async fn connect(&self) -> Result<UnixStream> {
        let (_dir, path) = short_socket_path(&self.socket).map_err(connect_error)?;
        UnixStream::connect(path).await.map_err(connect_error)
    }

    /// Returns whether a shim may be accepting connections on the socket. Sends nothing.
    pub(crate) async fn is_listening(&self) -> bool {
        !matches!(self.connect().await, Err(Error::Unavailable { .. }))
    }

    /// Sends a unary request and waits for its reply.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the shim is gone, or the [`Error::NotFound`] or [`Error::Failed`]
    /// that the shim replies with.
    pub async fn call(&self, request: &Request) -> Result<()> {
        self.stream(request).await.map(drop)
    }

    /// Fetches the status of the pod's containers.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the shim is gone.
    pub async fn report(&self) -> Result<ShimStatus> {
        let mut stream = self.connect().await?;
        let (reply, _) = request_with_timeout(&mut stream, &Request::Report).await?;
        match reply {
            Reply::Report(report) => Ok(report),
            other => Err(Error::Failed(format!("pod supervisor: unexpected response {other:?}"))),
        }
    }

    /// Sends a request that turns the connection into a stream of frames.
    ///
    /// # Errors
    /// Fails in the same cases as [`call`](Self::call).
    pub async fn stream(&self, request: &Request) -> Result<ShimStream> {
        let mut stream = self.connect().await?;
        let (reply, descriptor) = request_with_timeout(&mut stream, request).await?;
        match reply {
            Reply::Done | Reply::Report(_) => Ok(ShimStream::new(stream, descriptor)),
            Reply::NotFound(name) => Err(Error::not_found("container", name)),
            Reply::Failed(reason) => Err(Error::Failed(reason)),
        }
    }

    /// Connects to a port of the pod. The stream has the socket as its descriptor or, from an older shim, carries
    /// the data in frames.
    pub(crate) async fn forward(&self, port: u16) -> Result<ShimStream> {
        match self.stream(&Request::Connect { port }).await {
            // A shim of an earlier release says only in this text that it does not know the request.
            Err(Error::Failed(reason)) if reason.starts_with(MALFORMED_REQUEST) => {
                self.stream(&Request::Forward { port }).await
            }
            connected => connected,
        }
    }

    /// Returns the path of the shim's socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.socket.to_path_buf()
    }
}

/// Callers kill the containers of a shim that is unavailable, so a shortage in this process must not look like that.
fn connect_error(error: std::io::Error) -> Error {
    match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS | Errno::NOSPC | Errno::AGAIN) => {
            Error::io("connect to the pod's supervisor")(error)
        }
        _ => shim_unavailable(&error),
    }
}

fn shim_unavailable(error: &dyn std::fmt::Display) -> Error {
    Error::Unavailable { what: "pod supervisor", reason: error.to_string() }
}

pub(super) fn timeout_message() -> String {
    format!("no response within {REQUEST_TIMEOUT:?}")
}

async fn request_with_timeout(
    stream: &mut UnixStream,
    request: &Request,
) -> Result<(Reply, Option<OwnedFd>)> {
    timeout(REQUEST_TIMEOUT, round_trip(stream, request))
        .await
        .map_err(|_| shim_unavailable(&timeout_message()))?
}

async fn round_trip(stream: &mut UnixStream, request: &Request) -> Result<(Reply, Option<OwnedFd>)> {
    let text = serde_json::to_vec(request).map_err(|error| Error::Invalid(error.to_string()))?;
    stream.write_all(&encode(FrameKind::Control, &text)).await.map_err(|error| shim_unavailable(&error))?;

    let mut header = [0; HEADER_LEN];
    let received = stream.async_io(Interest::READABLE, || descriptor::receive(&*stream, &mut header)).await;
    let (length, descriptor) = received.map_err(|error| shim_unavailable(&error))?;

    let mut reply = header.get(..length).unwrap_or_default().chain(stream);
    let (kind, payload) =
        read_frame(&mut reply).await.ok_or_else(|| shim_unavailable(&"the connection broke"))?;
    if kind != FrameKind::Control {
        return Err(shim_unavailable(&"unexpected frame"));
    }
    Ok((serde_json::from_slice(&payload).map_err(|error| shim_unavailable(&error))?, descriptor))
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> Option<(FrameKind, Vec<u8>)> {
    let mut header = [0; HEADER_LEN];
    stream.read_exact(&mut header).await.ok()?;
    let (kind, length) = parse_header(header)?;
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await.ok()?;
    Some((kind, payload))
}

/// A framed streaming connection to a shim.
#[derive(Debug)]
pub struct ShimStream {
    reader: OwnedReadHalf,
    writer: ShimWriter,
    descriptor: Option<OwnedFd>,
}

/// The write half of a [`ShimStream`]. Cheap to clone, and frames from different clones never interleave.
#[derive(Clone, Debug)]
pub struct ShimWriter(Arc<Mutex<OwnedWriteHalf>>);

impl ShimWriter {
    /// Sends one frame.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the shim has closed the connection.
    pub async fn send(&self, frame: &Frame) -> Result<()> {
        self.0.lock().await.write_all(&frame.encode()).await.map_err(|error| shim_unavailable(&error))
    }
}

impl ShimStream {
    fn new(stream: UnixStream, descriptor: Option<OwnedFd>) -> Self {
        let (reader, writer) = stream.into_split();
        Self { reader, writer: ShimWriter(Arc::new(Mutex::new(writer))), descriptor }
    }

    /// Takes the file descriptor that came with the shim's reply.
    pub(crate) fn take_descriptor(&mut self) -> Option<OwnedFd> {
        self.descriptor.take()
    }

    /// Returns the socket, which becomes readable when the shim sends a frame or exits.
    pub(crate) fn socket(&self) -> &UnixStream {
        self.reader.as_ref()
    }

    /// Returns a handle to the write half.
    #[must_use]
    pub fn writer(&self) -> ShimWriter {
        self.writer.clone()
    }

    /// Receives the next frame, or `None` once the connection is closed. Not cancel safe: dropping the future
    /// may lose a partly read frame.
    pub async fn next(&mut self) -> Option<Frame> {
        let (kind, payload) = read_frame(&mut self.reader).await?;
        Frame::decode(kind, payload)
    }

    /// Closes the connection, even if clones of its [`writer`](Self::writer) still exist.
    pub async fn close(self) {
        // Ignore the error: the shim may already have closed the connection.
        let _closed = self.writer.0.lock().await.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_shim_times_out_as_unavailable() {
        let (mut ours, _frozen) = UnixStream::pair().unwrap();
        let error = request_with_timeout(&mut ours, &Request::Report).await.unwrap_err();
        assert_eq!(error.to_string(), "pod supervisor is unavailable: no response within 120s");
    }

    #[tokio::test]
    async fn port_forward_falls_back_to_frames_with_older_shim() {
        let dir = tempfile::tempdir().unwrap();
        let listener = tokio::net::UnixListener::bind(dir.path().join(SOCKET_NAME)).unwrap();
        let older_shim = async {
            let mut requests = Vec::new();
            for reply in [r#"{"Failed":"malformed request: unknown variant `Connect`"}"#, r#""Done""#] {
                let (mut socket, _) = listener.accept().await.unwrap();
                requests.push(String::from_utf8(read_frame(&mut socket).await.unwrap().1).unwrap());
                socket.write_all(&encode(FrameKind::Control, reply.as_bytes())).await.unwrap();
            }
            Ok(requests)
        };

        let client = ShimClient::new(dir.path());
        let (requests, mut stream) = tokio::try_join!(older_shim, client.forward(80)).unwrap();
        assert_eq!(requests, [r#"{"Connect":{"port":80}}"#, r#"{"Forward":{"port":80}}"#]);
        assert!(stream.take_descriptor().is_none());
    }

    #[test]
    fn shortage_of_descriptors_does_not_make_shim_unavailable() {
        let is_unavailable = |errno: Errno| matches!(connect_error(errno.into()), Error::Unavailable { .. });
        assert_eq!([Errno::MFILE, Errno::NFILE, Errno::AGAIN].map(is_unavailable), [false; 3]);
        assert_eq!([Errno::NOENT, Errno::CONNREFUSED].map(is_unavailable), [true; 2]);
    }
}
