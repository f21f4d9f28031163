//! Forwards one connection to a port of a sandbox, over its own SPDY session.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::header::{CONNECTION, HOST, UPGRADE};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::sync::oneshot;

use super::session::StreamUrl;
use super::spdy::{Headers, Reader, Session, Stream};
use crate::{Error, Result};

/// The buffer size in each direction, in bytes.
const BUFFER_BYTES: usize = 64 << 10;
/// How long a dropped connection may keep sending data that was already written.
const LINGER: Duration = Duration::from_secs(30);

/// How long to wait for the error stream after the data stream ends. Runtimes close the data stream first.
const ERROR_STREAM_TIMEOUT: Duration = Duration::from_secs(5);

/// A port-forward connection to a sandbox; shutting it down closes only the write direction. If nothing listens on the
/// port, the runtime reports that only after the connection is open: reading then fails with the runtime's message.
pub struct PortForwardStream {
    data: DuplexStream,
    /// Resolves to the error that the runtime reports on the error stream, if any. `None` once it has been
    /// polled to completion.
    remote_error: Option<Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>>,
    _drop_guard: oneshot::Sender<()>,
}

impl fmt::Debug for PortForwardStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PortForwardStream").field("data", &self.data).finish_non_exhaustive()
    }
}

/// Connects to `port` of the sandbox behind `url`, an `http` URL from [`crate::Client::port_forward`].
///
/// # Errors
/// [`Error::Stream`] if the URL is not of that form, the runtime is unreachable, or it does not support SPDY.
#[doc(alias = "port_forward")]
pub async fn forward(url: &str, port: u16) -> Result<PortForwardStream> {
    let tcp = StreamUrl::parse(url)?.connect().await?;
    forward_over(tcp, url, port).await
}

/// Connects to `port` of the sandbox behind the port-forward URL `url`, over a connection that the caller opened.
///
/// # Errors
/// Fails in the same cases as [`forward`].
pub async fn forward_over<S>(connection: S, url: &str, port: u16) -> Result<PortForwardStream>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let session = upgrade(connection, url).await?;
    let to_error = |error| Error::stream(format!("forwarding port {port} through {url}"), error);

    // A forwarded connection is a pair of streams. Only the runtime writes to the error stream.
    let error_stream = session.open(stream_headers("error", port)).await.map_err(to_error)?;
    let (errors, error_writer) = error_stream.split();
    error_writer.finish().await.map_err(to_error)?;
    let data_stream = session.open(stream_headers("data", port)).await.map_err(to_error)?;

    let (data, peer_end) = duplex(BUFFER_BYTES);
    let (drop_guard, dropped) = oneshot::channel();
    tokio::spawn(copy_data_stream(session, data_stream, peer_end, dropped));
    Ok(PortForwardStream {
        data,
        remote_error: Some(Box::pin(read_error_stream(errors))),
        _drop_guard: drop_guard,
    })
}

/// Returns the headers of a stream. The request ID pairs the two streams, and a session has only one pair.
fn stream_headers(stream_type: &str, port: u16) -> Headers {
    let port = port.to_string();
    Headers::from([("streamtype", stream_type), ("port", port.as_str()), ("requestid", "0")])
}

/// Copies the data stream, and keeps the session open until the copy has ended and the [`PortForwardStream`] has
/// been dropped.
async fn copy_data_stream(
    session: Session,
    stream: Stream,
    peer_end: DuplexStream,
    mut dropped: oneshot::Receiver<()>,
) {
    let copying = stream.carry(peer_end);
    tokio::pin!(copying);
    tokio::select! {
        _ = &mut copying => {
            // The caller may still read the error stream. Nothing is sent, so this ends with the drop.
            let _ = dropped.await;
        }
        _ = &mut dropped => {
            // The caller is gone, so an error or a timeout cannot be reported.
            let _ = tokio::time::timeout(LINGER, copying).await;
        }
    }
    drop(session);
}

/// Reads the error stream until it ends or times out, and returns its contents as an error if there are any.
async fn read_error_stream(mut errors: Reader) -> io::Result<()> {
    let mut message = Vec::new();
    let listen = async {
        while let Ok(Some(chunk)) = errors.next().await {
            let length = chunk.len().min(BUFFER_BYTES - message.len());
            message.extend_from_slice(&chunk[..length]);
        }
    };
    // After a timeout, the message is whatever has arrived.
    let _ = tokio::time::timeout(ERROR_STREAM_TIMEOUT, listen).await;

    if message.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy_owned(message)))
}

/// Upgrades an HTTP/1.1 connection to a SPDY session with the port-forward protocol.
async fn upgrade<S>(connection: S, url: &str) -> Result<Session>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let context = || format!("upgrading {url}");
    let StreamUrl { authority, path } = StreamUrl::parse(url)?;
    let request = Request::post(path)
        .header(HOST, authority)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "SPDY/3.1")
        .header("x-stream-protocol-version", "portforward.k8s.io")
        .body(Empty::<Bytes>::new())
        .map_err(|e| Error::stream(context(), e))?;

    let http = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await;
    let (mut sender, driver) = http.map_err(|e| Error::stream(context(), e))?;
    tokio::spawn(driver.with_upgrades());

    let response = sender.send_request(request).await.map_err(|e| Error::stream(context(), e))?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(Error::stream(context(), format!("runtime responded with {}", response.status())));
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(|e| Error::stream(context(), e))?;
    Ok(Session::client(TokioIo::new(upgraded)))
}

impl AsyncRead for PortForwardStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let room = buf.remaining();
        ready!(Pin::new(&mut self.data).poll_read(cx, buf))?;
        if buf.filled().len() > before || room == 0 {
            return Poll::Ready(Ok(()));
        }

        // The data has ended. The error stream tells a failure from a normal end.
        let Some(remote_error) = &mut self.remote_error else { return Poll::Ready(Ok(())) };
        let result = ready!(remote_error.as_mut().poll(cx));
        self.remote_error = None;
        Poll::Ready(result)
    }
}

impl AsyncWrite for PortForwardStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.data).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.data).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.data).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
