//! Relays exec, attach and port-forward streams between callers and shims.

use futures::FutureExt;
use kube_node_seam::{Error, Result};
use kube_node_seam::{ExecRequest, ExecSession, InputStream, OutputStream, TerminalSize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};

use super::pod_socket::PodSocket;
use super::stdin_pipe::StdinPipe;
use crate::shim::{Exit, Frame, ShimStream, ShimWriter, Streams};

/// The bytes buffered per stream before the sender blocks.
const BUFFER_BYTES: usize = 128 << 10;
const CHUNK_BYTES: usize = 32 << 10;

/// Returns the stdio streams that an exec request enables.
pub(super) fn streams(request: &ExecRequest) -> Streams {
    Streams::new(request.stdin, request.stdout, request.stderr && !request.tty)
}

/// Builds an `ExecSession` on a stream that the shim has accepted.
pub(super) fn session(mut stream: ShimStream, request: &ExecRequest) -> Result<ExecSession> {
    let enabled = streams(request);
    let (send_exit, exit) = oneshot::channel();
    let writer = stream.writer();
    let (stdout, our_stdout) = output_pipe(enabled.stdout);
    let (stderr, our_stderr) = output_pipe(enabled.stderr);
    let stdin: Option<InputStream> = match stream.take_descriptor() {
        Some(pipe) => Some(Box::new(StdinPipe::new(pipe).map_err(Error::io("open standard input"))?)),
        None => enabled.stdin.then(|| relay_stdin(writer.clone())),
    };
    let resize = request.tty.then(|| spawn_resize_forwarder(writer));
    tokio::spawn(relay_output(stream, our_stdout, our_stderr, send_exit));
    let exit = exit.map(|exit: std::result::Result<Exit, _>| match exit {
        Ok(exit) => Ok(exit.code),
        Err(_) => Err(Error::Unavailable {
            what: "pod supervisor",
            reason: "the streaming session was interrupted".to_owned(),
        }),
    });
    Ok(ExecSession { stdin, stdout, stderr, resize, exit: exit.boxed() })
}

fn output_pipe(enabled: bool) -> (Option<OutputStream>, Option<DuplexStream>) {
    if !enabled {
        return (None, None);
    }
    let (caller_end, relay_end) = duplex(BUFFER_BYTES);
    (Some(Box::new(caller_end)), Some(relay_end))
}

fn relay_stdin(writer: ShimWriter) -> InputStream {
    let (caller_end, relay_end) = duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        if pump(relay_end, &writer, Frame::Stdin).await.is_ok() {
            // Ignore the error: the process may already have exited, and then needs no EOF.
            let _ignored = writer.send(&Frame::StdinEof).await;
        }
    });
    Box::new(caller_end)
}

async fn pump(mut from: impl AsyncRead + Unpin, to: &ShimWriter, frame: fn(Vec<u8>) -> Frame) -> Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let n = from.read(&mut buffer).await.map_err(Error::io("read a stream"))?;
        if n == 0 {
            return Ok(());
        }
        to.send(&frame(buffer.get(..n).unwrap_or_default().to_vec())).await?;
    }
}

fn spawn_resize_forwarder(writer: ShimWriter) -> mpsc::Sender<TerminalSize> {
    let (sender, mut sizes) = mpsc::channel::<TerminalSize>(8);
    tokio::spawn(async move {
        while let Some(size) = sizes.recv().await {
            if writer.send(&Frame::Resize(size.width, size.height)).await.is_err() {
                return;
            }
        }
    });
    sender
}

/// Relays stdout and stderr frames until the process exits or the exit receiver is dropped.
async fn relay_output(
    mut stream: ShimStream,
    mut stdout: Option<DuplexStream>,
    mut stderr: Option<DuplexStream>,
    mut exit: oneshot::Sender<Exit>,
) {
    let deliver = async {
        while let Some(frame) = stream.next().await {
            let (target, data) = match frame {
                Frame::Stdout(data) => (&mut stdout, data),
                Frame::Stderr(data) => (&mut stderr, data),
                Frame::Exit(exit) => return Some(exit),
                _ => continue,
            };
            if let Some(open) = target
                && open.write_all(&data).await.is_err()
            {
                *target = None;
            }
        }
        None
    };
    let ended = tokio::select! {
        ended = deliver => ended,
        () = exit.closed() => None,
    };
    drop((stdout, stderr));
    if let Some(ended) = ended {
        // Ignore a failure to send the exit code: the caller may have dropped the exec session.
        let _ignored = exit.send(ended);
    }
    stream.close().await;
}

/// Wraps a port-forward connection in a bidirectional byte stream.
pub(super) fn forward(mut stream: ShimStream) -> Result<Box<dyn kube_node_seam::DuplexStream>> {
    Ok(match stream.take_descriptor() {
        Some(socket) => Box::new(PodSocket::new(socket, stream).map_err(Error::io("open a forwarded port"))?),
        None => Box::new(relay_data_frames(stream)),
    })
}

fn relay_data_frames(mut stream: ShimStream) -> DuplexStream {
    let (caller_end, relay_end) = duplex(BUFFER_BYTES);
    let (from, mut to) = tokio::io::split(relay_end);
    let writer = stream.writer();
    let sending = tokio::spawn(async move {
        if pump(from, &writer, Frame::Data).await.is_ok() {
            let _ignored = writer.send(&Frame::DataEof).await;
        }
    });
    tokio::spawn(async move {
        while let Some(Frame::Data(data)) = stream.next().await {
            if to.write_all(&data).await.is_err() {
                break;
            }
        }
        let _ignored = to.shutdown().await;
        // Deliver the caller's remaining data before closing the connection.
        let _ignored = sending.await;
        stream.close().await;
    });
    caller_end
}
