use std::fmt;
use std::future::Future;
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
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::session::authority;
use super::spdy::{Reader, Session, Stream};
use crate::{Error, Result};

/// Bytes buffered in each direction.
const BUFFER: usize = 64 << 10;
/// How long a connection that its owner has dropped may still deliver what was written to it.
const LINGER: Duration = Duration::from_secs(30);

/// How long the end of the data waits for the runtime's word on why. Runtimes end the data first.
const LAST_WORD: Duration = Duration::from_secs(5);

/// A port-forward connection to a sandbox; shutting it down closes only the write direction. If nothing listens on the
/// port, the runtime reports that only after the connection is open: reading then fails with the runtime's message.
pub struct Forwarded {
    data: DuplexStream,
    /// What the runtime says at the end; taken when it has been heard.
    verdict: Option<Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>>,
    _held: oneshot::Sender<()>,
}

impl fmt::Debug for Forwarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Forwarded").field("data", &self.data).finish_non_exhaustive()
    }
}

/// Connects to `port` of the sandbox behind `url`, an `http` URL from [`crate::Client::port_forward`].
///
/// # Errors
/// [`Error::Stream`] if the URL is not of that form, the runtime is unreachable, or it does not support SPDY.
#[doc(alias = "port_forward")]
pub async fn forward(url: &str, port: u16) -> Result<Forwarded> {
    let host = authority(url)?;
    let tcp =
        TcpStream::connect(host).await.map_err(|e| Error::stream(format!("connecting to {host}"), e))?;
    forward_over(tcp, url, port).await
}

/// Connects to `port` of the sandbox behind the port-forward URL `url`, over a connection that the caller opened.
///
/// # Errors
/// As [`forward`].
pub async fn forward_over<S>(connection: S, url: &str, port: u16) -> Result<Forwarded>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let session = upgrade(connection, url).await?;
    let refused = |e| Error::stream(format!("forwarding port {port} through {url}"), e);
    let port = port.to_string();
    let headers = |kind| [("streamtype", kind), ("port", port.as_str()), ("requestid", "0")].into();
    let (errors, nothing) = session.open(headers("error")).await.map_err(refused)?.split();
    nothing.finish().await.map_err(refused)?;
    let stream = session.open(headers("data")).await.map_err(refused)?;
    let (data, far) = duplex(BUFFER);
    let (held, dropped) = oneshot::channel();
    tokio::spawn(carry(session, stream, far, dropped));
    Ok(Forwarded { data, verdict: Some(Box::pin(verdict(errors))), _held: held })
}

/// Holds the session until both its data and its owner are gone.
async fn carry(session: Session, stream: Stream, far: DuplexStream, mut dropped: oneshot::Receiver<()>) {
    let carried = stream.carry(far);
    tokio::pin!(carried);
    tokio::select! {
        _ = &mut carried => { let _dropped = dropped.await; }
        _ = &mut dropped => { let _given_up = tokio::time::timeout(LINGER, carried).await; }
    }
    drop(session);
}

/// Fails with what the runtime writes before it ends `errors`.
async fn verdict(mut errors: Reader) -> io::Result<()> {
    let mut words = Vec::new();
    let listen = async {
        while let Ok(Some(piece)) = errors.next().await {
            words.extend_from_slice(&piece[..piece.len().min(BUFFER - words.len())]);
        }
    };
    let _patience = tokio::time::timeout(LAST_WORD, listen).await;
    match words.is_empty() {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&words).into_owned())),
    }
}

async fn upgrade<S>(connection: S, url: &str) -> Result<Session>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let context = || format!("upgrading {url}");
    let host = authority(url)?;
    let path = url.split_once(host).map_or("/", |(_, path)| path);
    let request = Request::post(path)
        .header(HOST, host)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "SPDY/3.1")
        .header("x-stream-protocol-version", "portforward.k8s.io")
        .body(Empty::<Bytes>::new())
        .map_err(|e| Error::stream(context(), e))?;
    let http = hyper::client::conn::http1::handshake(TokioIo::new(connection)).await;
    let (mut sender, driver) = http.map_err(|e| Error::stream(context(), e))?;
    tokio::spawn(driver.with_upgrades());
    let answer = sender.send_request(request).await.map_err(|e| Error::stream(context(), e))?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(Error::stream(context(), format!("runtime responded with {}", answer.status())));
    }
    let upgraded = hyper::upgrade::on(answer).await.map_err(|e| Error::stream(context(), e))?;
    Ok(Session::client(TokioIo::new(upgraded)))
}

impl AsyncRead for Forwarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (before, room) = (buf.filled().len(), buf.remaining());
        ready!(Pin::new(&mut self.data).poll_read(cx, buf))?;
        if buf.filled().len() > before || room == 0 {
            return Poll::Ready(Ok(()));
        }
        let Some(verdict) = &mut self.verdict else { return Poll::Ready(Ok(())) };
        let heard = ready!(verdict.as_mut().poll(cx));
        self.verdict = None;
        Poll::Ready(heard)
    }
}

impl AsyncWrite for Forwarded {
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
