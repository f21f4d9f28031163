//! Exec and attach sessions. A background task copies between the WebSocket and the pipes of a [`Session`].

use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split,
};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::http::{HeaderValue, header::SEC_WEBSOCKET_PROTOCOL};

use super::frame;
use crate::{Error, Result};

/// The buffer size of each stream, in bytes. A slow reader applies backpressure instead of growing memory.
const STREAM_BUFFER: usize = 64 << 10;
/// The maximum amount of stdin in one message, in bytes.
const STDIN_CHUNK_BYTES: usize = 16 << 10;
/// The number of resize events that may wait.
const RESIZE_QUEUE: usize = 4;

/// A terminal's size in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    /// The width in columns.
    pub width: u16,
    /// The height in rows.
    pub height: u16,
}

/// The exit status of an exec or attach session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command ran and exited with this code.
    Code(i32),
    /// The command could not be run, or the runtime reported no exit code.
    Failed(String),
}

/// An open exec or attach session. Streams that were not requested carry no data. Dropping `stdin` sends EOF to the
/// command if the runtime supports `v5.channel.k8s.io`. The connection closes once all fields have been dropped.
#[derive(Debug)]
pub struct Session {
    /// The command's standard input.
    pub stdin: DuplexStream,
    /// The command's standard output; with a TTY also its standard error.
    pub stdout: DuplexStream,
    /// The command's standard error.
    pub stderr: DuplexStream,
    /// Sends terminal resize events to the runtime.
    pub resize: mpsc::Sender<TerminalSize>,
    /// The command's exit status. A receive error means that the connection was lost first.
    pub exit: oneshot::Receiver<Exit>,
}

/// Opens the session behind `url`, an `http` URL from [`crate::Client::exec`] or [`crate::Client::attach`].
///
/// # Errors
/// [`Error::Stream`] if the URL is not of that form, the runtime is unreachable, or it does not support WebSocket.
pub async fn open(url: &str) -> Result<Session> {
    let tcp = StreamUrl::parse(url)?.connect().await?;
    open_over(tcp, url).await
}

/// Opens the exec or attach session at `url` over a connection that the caller opened, for a runtime in another network
/// namespace or behind a tunnel.
///
/// # Errors
/// Fails in the same cases as [`open`].
pub async fn open_over<S>(connection: S, url: &str) -> Result<Session>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Only an `http` URL can be turned into a `ws` one.
    StreamUrl::parse(url)?;

    let to_error = |error| Error::stream(format!("upgrading {url}"), error);
    let mut request = url.replacen("http", "ws", 1).into_client_request().map_err(to_error)?;
    request.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(frame::PROTOCOLS));
    let (socket, response) = tokio_tungstenite::client_async(request, connection).await.map_err(to_error)?;

    // Only version 5 has a message that closes a channel.
    let protocol = response.headers().get(SEC_WEBSOCKET_PROTOCOL);
    let closes_stdin = protocol.is_some_and(|protocol| protocol.as_bytes().starts_with(b"v5."));
    Ok(spawn(socket, closes_stdin))
}

/// The `http` URL of a session on the runtime's streaming server.
pub(super) struct StreamUrl {
    /// The server's `HOST:PORT`.
    pub(super) authority: String,
    /// The path, including any query.
    pub(super) path: String,
}

impl StreamUrl {
    pub(super) fn parse(url: &str) -> Result<Self> {
        if let Ok(uri) = url.parse::<hyper::Uri>()
            && uri.scheme_str() == Some("http")
            && let Some(authority) = uri.authority()
            && let Some(path) = uri.path_and_query()
        {
            return Ok(Self { authority: authority.to_string(), path: path.to_string() });
        }
        Err(Error::Stream { context: format!("{url} is not an http URL"), source: None })
    }

    pub(super) async fn connect(&self) -> Result<TcpStream> {
        let authority = self.authority.as_str();
        TcpStream::connect(authority)
            .await
            .map_err(|e| Error::stream(format!("connecting to {authority}"), e))
    }
}

fn spawn<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    socket: WebSocketStream<S>,
    closes_stdin: bool,
) -> Session {
    let (stdin, stdin_end) = duplex(STREAM_BUFFER);
    let (stdout, stdout_end) = duplex(STREAM_BUFFER);
    let (stderr, stderr_end) = duplex(STREAM_BUFFER);
    let (resize, sizes) = mpsc::channel(RESIZE_QUEUE);
    let (exit_sender, exit) = oneshot::channel();
    let channels = SessionChannels {
        stdin: stdin_end,
        sizes,
        stdout: stdout_end,
        stderr: stderr_end,
        exit: exit_sender,
    };
    tokio::spawn(serve(socket, channels, closes_stdin));
    Session { stdin, stdout, stderr, resize, exit }
}

/// The background task's ends of a [`Session`]'s channels.
struct SessionChannels {
    stdin: DuplexStream,
    sizes: mpsc::Receiver<TerminalSize>,
    stdout: DuplexStream,
    stderr: DuplexStream,
    exit: oneshot::Sender<Exit>,
}

/// Drives a session until the runtime closes the connection or the caller has dropped all of the session's fields.
async fn serve<S: AsyncRead + AsyncWrite + Unpin + Send>(
    socket: WebSocketStream<S>,
    channels: SessionChannels,
    closes_stdin: bool,
) {
    let SessionChannels { stdin, sizes, stdout, stderr, mut exit } = channels;
    let (mut sink, stream) = socket.split();

    // The unused direction of an output pipe ends when the caller drops it, even if there is no output.
    let (stdout_dropped, stdout) = split(stdout);
    let (stderr_dropped, stderr) = split(stderr);
    let all_dropped = async {
        let input = write_loop(&mut sink, stdin, sizes, closes_stdin);
        tokio::join!(input, wait_for_drop(stdout_dropped), wait_for_drop(stderr_dropped), exit.closed());
    };

    let status = tokio::select! {
        status = read_loop(stream, stdout, stderr) => status,
        () = all_dropped => None,
    };
    if let Some(status) = status {
        // The caller need not wait for the status.
        let _ = exit.send(status);
    }
}

/// Resolves when the caller has dropped its end of an output pipe. Anything written to that end is discarded.
async fn wait_for_drop(mut output: ReadHalf<DuplexStream>) {
    // An error would also mean that the pipe has ended.
    let _ = tokio::io::copy(&mut output, &mut tokio::io::sink()).await;
}

/// Sends stdin and resize events to the runtime until both have ended.
async fn write_loop<S: AsyncRead + AsyncWrite + Unpin + Send>(
    sink: &mut SplitSink<WebSocketStream<S>, Message>,
    mut stdin: DuplexStream,
    mut sizes: mpsc::Receiver<TerminalSize>,
    closes_stdin: bool,
) {
    let mut buffer = vec![0; STDIN_CHUNK_BYTES];
    let mut input_open = true;
    let mut sizes_open = true;

    while input_open || sizes_open {
        let message = tokio::select! {
            read = stdin.read(&mut buffer), if input_open => match read {
                Ok(0) | Err(_) => {
                    input_open = false;
                    if !closes_stdin {
                        continue;
                    }
                    vec![frame::CLOSE, frame::STDIN]
                }
                Ok(count) => frame::data(frame::STDIN, &buffer[..count]),
            },
            size = sizes.recv(), if sizes_open => match size {
                Some(size) => frame::resize(size),
                None => {
                    sizes_open = false;
                    continue;
                }
            },
        };

        // `read_loop` notices a closed connection and ends the session.
        if sink.send(Message::binary(message)).await.is_err() {
            return;
        }
    }
}

/// Forwards output from the runtime until it closes the connection. Returns the exit status, if one was sent.
async fn read_loop<S: AsyncRead + AsyncWrite + Unpin + Send>(
    mut stream: SplitStream<WebSocketStream<S>>,
    mut stdout: WriteHalf<DuplexStream>,
    mut stderr: WriteHalf<DuplexStream>,
) -> Option<Exit> {
    let mut status = None;
    while let Some(Ok(message)) = stream.next().await {
        let payload = message.into_data();
        let Some((&channel, data)) = payload.split_first() else { continue };
        // Ignore write errors, so that a dropped reader does not stop the other streams.
        match channel {
            frame::STDOUT => _ = stdout.write_all(data).await,
            frame::STDERR => _ = stderr.write_all(data).await,
            frame::STATUS if !data.is_empty() => status = Some(frame::parse_exit_status(data)),
            _ => {}
        }
    }
    status
}

#[cfg(test)]
mod tests;
