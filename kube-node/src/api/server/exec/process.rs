//! Relays an exec or attach session as channel messages, independent of the transport.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use kube_node_seam::{InputStream, OutputStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::{
    Result,
    api::server::{
        attach,
        channel::{self, ChannelProtocol, ExecClientMessage, STDERR, STDOUT},
        upgrade::INPUT_DRAIN_TIMEOUT,
    },
    seam::{ExecSession, TerminalSize},
};

/// The maximum number of output bytes in one message.
const CHUNK_SIZE: usize = 32 << 10;
/// The number of messages buffered for a slow client.
const QUEUE_CAPACITY: usize = 8;
/// How long to wait for more output after the process has exited, in case another process holds the stream open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The exec or attach session that a client requested, with its negotiated protocol.
pub(super) struct ExecSessionRelay {
    pub(super) protocol: ChannelProtocol,
    pub(super) session: ExecSession,
    /// The container log to send to an attach client if the container exits before the session has seen any output.
    pub(super) replay_log: Option<PathBuf>,
}

impl ExecSessionRelay {
    /// Relays the session until `write` has sent all messages, or until `inputs` ends because the client
    /// disconnected. A disconnect drops the session, which terminates it. A process without a TTY that was sent
    /// input first gets EOF, and time to finish.
    pub(super) async fn relay<W: Future>(
        self,
        inputs: impl Stream<Item = ExecClientMessage>,
        write: impl FnOnce(mpsc::Receiver<Bytes>) -> W,
    ) {
        let Self { protocol, session, replay_log } = self;
        let (sender, messages) = mpsc::channel(QUEUE_CAPACITY);
        let ExecSession { stdin, stdout, stderr, resize, exit } = session;
        let run = async move {
            let (had_output, result) = forward_output(stdout, stderr, exit, &sender).await;
            if let Some(log) = replay_log
                && !had_output
                && result.is_ok()
            {
                attach::replay_log(&log, &sender).await;
            }
            if let Some(status) = channel::status_message(protocol, &result) {
                // Sending fails only if the client has disconnected.
                let _ = sender.send(status).await;
            }
        };

        let mut output = pin!(futures::future::join(run, write(messages)));
        let has_tty = resize.is_some();
        let had_input = tokio::select! {
            _ = &mut output => return,
            had_input = forward_input(inputs, stdin, resize) => had_input,
        };
        if had_input && !has_tty {
            let _timed_out = tokio::time::timeout(INPUT_DRAIN_TIMEOUT, output).await;
        }
    }
}

/// Forwards stdout and stderr until the process exits. Returns whether there was any output, and the exit code.
async fn forward_output(
    stdout: Option<OutputStream>,
    stderr: Option<OutputStream>,
    exit: BoxFuture<'static, Result<i32>>,
    sender: &mpsc::Sender<Bytes>,
) -> (bool, Result<i32>) {
    let had_output = AtomicBool::new(false);
    let exited = CancellationToken::new();
    let wait_for_exit = async {
        let result = exit.await;
        exited.cancel();
        result
    };

    let (result, (), ()) = tokio::join!(
        wait_for_exit,
        forward_stream(stdout, STDOUT, sender, &had_output, &exited),
        forward_stream(stderr, STDERR, sender, &had_output, &exited),
    );
    (had_output.load(Ordering::Relaxed), result)
}

/// Forwards one output stream in chunks until EOF, or until it stays idle after `exited` is cancelled. Only
/// reads time out, so a slow client still gets all output.
async fn forward_stream(
    stream: Option<OutputStream>,
    channel: u8,
    sender: &mpsc::Sender<Bytes>,
    had_output: &AtomicBool,
    exited: &CancellationToken,
) {
    let Some(mut stream) = stream else { return };
    loop {
        let mut message = Vec::with_capacity(1 + CHUNK_SIZE);
        message.push(channel);

        let drain_timeout = async {
            exited.cancelled().await;
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        let read = tokio::select! {
            read = stream.read_buf(&mut message) => read,
            () = drain_timeout => return,
        };
        let Ok(1..) = read else { return };
        had_output.store(true, Ordering::Relaxed);
        if sender.send(message.into()).await.is_err() {
            return;
        }
    }
}

/// Forwards the client's stdin and resize messages. When the client disconnects, closes stdin and returns
/// whether there was any input.
async fn forward_input(
    inputs: impl Stream<Item = ExecClientMessage>,
    mut stdin: Option<InputStream>,
    resize: Option<mpsc::Sender<TerminalSize>>,
) -> bool {
    let mut inputs = pin!(inputs);
    let mut had_input = false;
    while let Some(input) = inputs.next().await {
        match input {
            ExecClientMessage::Stdin(data) => {
                had_input = true;
                if let Some(input) = &mut stdin
                    && (input.write_all(&data).await.is_err() || input.flush().await.is_err())
                {
                    // The process has closed stdin, but its output must still be forwarded.
                    stdin = None;
                }
            }
            ExecClientMessage::StdinEof => {
                if let Some(mut input) = stdin.take() {
                    // The process may have closed stdin already.
                    let _ = input.shutdown().await;
                }
            }
            ExecClientMessage::Resize(size) => {
                if let Some(resize) = &resize {
                    // A full queue drops the new size, because waiting would hold up stdin.
                    let _ = resize.try_send(size);
                }
            }
            ExecClientMessage::Ignored => {}
        }
    }
    had_input
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Sends `input` and disconnects. Returns what a process has read that starts reading after `delay`, or `None`
    /// if it was terminated.
    async fn read_after_disconnect(input: Option<&'static str>, delay: Duration) -> Option<String> {
        let (stdin, mut process) = tokio::io::duplex(64);
        let (sender, read) = tokio::sync::oneshot::channel();
        let exit = async move {
            tokio::time::sleep(delay).await;
            let mut text = String::new();
            process.read_to_string(&mut text).await.unwrap();
            sender.send(text).unwrap();
            Ok(0)
        };
        let session = ExecSession {
            stdin: Some(Box::new(stdin)),
            stdout: None,
            stderr: None,
            resize: None,
            exit: exit.boxed(),
        };
        let relay =
            ExecSessionRelay { protocol: ChannelProtocol::from_name("").unwrap(), session, replay_log: None };
        let inputs = futures::stream::iter(input.map(|text| ExecClientMessage::Stdin(Bytes::from(text))));
        relay.relay(inputs, |_| std::future::ready(())).await;
        read.await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn exec_process_consumes_stdin_after_client_disconnects() {
        let soon = INPUT_DRAIN_TIMEOUT / 2;
        let late = INPUT_DRAIN_TIMEOUT * 2;
        assert_eq!(read_after_disconnect(Some("file"), soon).await.as_deref(), Some("file"));
        assert_eq!(read_after_disconnect(Some("file"), late).await, None);
        assert_eq!(read_after_disconnect(None, soon).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn exec_slow_client_receives_all_output() {
        let (sender, mut messages) = mpsc::channel(1);
        let printed: OutputStream = Box::new(std::io::Cursor::new(vec![b'x'; 5 * CHUNK_SIZE]));
        let run = async move {
            // Simulates another process that holds stderr open.
            let (held, _open) = tokio::io::duplex(1);
            forward_output(Some(printed), Some(Box::new(held)), std::future::ready(Ok(3)).boxed(), &sender)
                .await
        };
        let read = async {
            let mut length = 0;
            while let Some(message) = messages.recv().await {
                length += message.len() - 1;
                tokio::time::sleep(2 * DRAIN_TIMEOUT).await;
            }
            length
        };
        let ((had_output, result), length) = tokio::join!(run, read);
        assert_eq!((had_output, result.unwrap(), length), (true, 3, 5 * CHUNK_SIZE));
    }
}
