//! Relays exec, attach and port-forward streams between callers and shims.
//!
//! Where the shim passes a file descriptor with its reply, the caller uses that directly. Otherwise, as with older
//! shims, background tasks copy the data to and from frames on the shim's connection.

use futures::FutureExt;
use kube_node_seam::{Error, ExecRequest, ExecSession, InputStream, OutputStream, Result, TerminalSize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};

use super::pod_socket::PodSocket;
use super::stdin_pipe::StdinPipe;
use crate::shim::{Exit, Frame, ShimStream, ShimWriter, Streams};

/// The bytes buffered per stream before the sender blocks.
const BUFFER_BYTES: usize = 128 << 10;
/// The maximum amount of data in one frame to the shim, in bytes.
const CHUNK_BYTES: usize = 32 << 10;
/// The number of terminal resize events that may wait.
const RESIZE_QUEUE: usize = 8;

/// Returns the stdio streams that an exec request enables. A terminal merges stderr into stdout.
pub(super) fn streams(request: &ExecRequest) -> Streams {
    Streams::new(request.stdin, request.stdout, request.stderr && !request.tty)
}

/// Builds an `ExecSession` on a stream that the shim has accepted.
pub(super) fn session(mut stream: ShimStream, request: &ExecRequest) -> Result<ExecSession> {
    let enabled = streams(request);
    let writer = stream.writer();
    let stdin: Option<InputStream> = match stream.take_descriptor() {
        Some(pipe) => Some(Box::new(StdinPipe::new(pipe).map_err(Error::io("open standard input"))?)),
        None if enabled.stdin => Some(relay_stdin(writer.clone())),
        None => None,
    };
    let resize = if request.tty { Some(spawn_resize_forwarder(writer)) } else { None };

    let (stdout, relay_stdout) = output_pipe(enabled.stdout);
    let (stderr, relay_stderr) = output_pipe(enabled.stderr);
    let (exit_sender, exit) = oneshot::channel();
    tokio::spawn(relay_output(stream, relay_stdout, relay_stderr, exit_sender));

    Ok(ExecSession { stdin, stdout, stderr, resize, exit: exit_code(exit).boxed() })
}

async fn exit_code(exit: oneshot::Receiver<Exit>) -> Result<i32> {
    match exit.await {
        Ok(exit) => Ok(exit.code),
        Err(_) => Err(Error::Unavailable {
            what: "pod supervisor",
            reason: "the streaming session was interrupted".to_owned(),
        }),
    }
}

/// Returns the caller's and the relay's end of an output stream, if it is enabled.
fn output_pipe(enabled: bool) -> (Option<OutputStream>, Option<DuplexStream>) {
    if !enabled {
        return (None, None);
    }
    let (caller_end, relay_end) = duplex(BUFFER_BYTES);
    (Some(Box::new(caller_end)), Some(relay_end))
}

fn relay_stdin(writer: ShimWriter) -> InputStream {
    let (caller_end, relay_end) = duplex(BUFFER_BYTES);
    tokio::spawn(send_frames(relay_end, writer, Frame::Stdin, Frame::StdinEof));
    Box::new(caller_end)
}

/// Sends all data of `source` to the shim in `data_frame`s, followed by `eof_frame`.
///
/// An error only ends the relay. A broken connection is noticed by the task that reads from the shim.
async fn send_frames(
    mut source: impl AsyncRead + Unpin,
    writer: ShimWriter,
    data_frame: fn(Vec<u8>) -> Frame,
    eof_frame: Frame,
) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let count = match source.read(&mut buffer).await {
            Ok(0) => break,
            Ok(count) => count,
            Err(_) => return,
        };
        let frame = data_frame(buffer[..count].to_vec());
        if writer.send(&frame).await.is_err() {
            return;
        }
    }

    // Ignore the error: the process may already have exited, and then needs no EOF.
    let _ = writer.send(&eof_frame).await;
}

fn spawn_resize_forwarder(writer: ShimWriter) -> mpsc::Sender<TerminalSize> {
    let (sender, mut sizes) = mpsc::channel::<TerminalSize>(RESIZE_QUEUE);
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
    stdout: Option<DuplexStream>,
    stderr: Option<DuplexStream>,
    mut exit_sender: oneshot::Sender<Exit>,
) {
    // Either way the output streams are closed here, before the caller learns of the exit.
    let exit = tokio::select! {
        exit = copy_output(&mut stream, stdout, stderr) => exit,
        () = exit_sender.closed() => None,
    };

    if let Some(exit) = exit {
        // Ignore a failure to send the exit code: the caller may have dropped the exec session.
        let _ = exit_sender.send(exit);
    }
    stream.close().await;
}

/// Copies output until the process exits. Returns `None` if the connection closes first.
async fn copy_output(
    stream: &mut ShimStream,
    mut stdout: Option<DuplexStream>,
    mut stderr: Option<DuplexStream>,
) -> Option<Exit> {
    while let Some(frame) = stream.next().await {
        match frame {
            Frame::Stdout(data) => write_output(&mut stdout, &data).await,
            Frame::Stderr(data) => write_output(&mut stderr, &data).await,
            Frame::Exit(exit) => return Some(exit),
            _ => {}
        }
    }
    None
}

/// Writes to an output stream. Once the caller has dropped its end, the data is discarded.
async fn write_output(output: &mut Option<DuplexStream>, data: &[u8]) {
    let Some(pipe) = output else { return };
    if pipe.write_all(data).await.is_err() {
        *output = None;
    }
}

/// Wraps a port-forward connection in a bidirectional byte stream.
pub(super) fn forward(mut stream: ShimStream) -> Result<Box<dyn kube_node_seam::DuplexStream>> {
    match stream.take_descriptor() {
        Some(socket) => {
            let socket = PodSocket::new(socket, stream).map_err(Error::io("open a forwarded port"))?;
            Ok(Box::new(socket))
        }
        None => Ok(Box::new(relay_data_frames(stream))),
    }
}

fn relay_data_frames(mut stream: ShimStream) -> DuplexStream {
    let (caller_end, relay_end) = duplex(BUFFER_BYTES);
    let (from_caller, mut to_caller) = tokio::io::split(relay_end);
    let sending = tokio::spawn(send_frames(from_caller, stream.writer(), Frame::Data, Frame::DataEof));

    tokio::spawn(async move {
        while let Some(Frame::Data(data)) = stream.next().await {
            if to_caller.write_all(&data).await.is_err() {
                break;
            }
        }

        // Deliver the caller's remaining data before closing the connection. That happens in any case, so
        // errors are ignored.
        let _ = to_caller.shutdown().await;
        let _ = sending.await;
        stream.close().await;
    });
    caller_end
}
