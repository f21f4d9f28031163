//! A session as messages of channels, whatever carries them.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::Result;
use crate::seam::{ExecSession, InputStream, OutputStream, TerminalSize};
use crate::server::attach;
use crate::server::channel::{self, Input, Protocol, STDERR, STDOUT};

/// Bytes of output in one message.
const PIECE: usize = 32 << 10;
/// Messages that wait for a slow client.
const QUEUE: usize = 8;
/// How long nothing may come after the process has ended, if something else holds its output open.
const DRAIN: Duration = Duration::from_secs(2);

/// What a client has asked for.
pub(super) struct Process {
    pub(super) protocol: Protocol,
    pub(super) session: ExecSession,
    /// The log to tell if nothing was seen of it until its end.
    pub(super) unseen: Option<PathBuf>,
}

impl Process {
    /// Goes on until `write` has passed on all messages, or `inputs` end because the client has gone, which drops the session and so ends it.
    pub(super) async fn carry<W: Future>(
        self,
        inputs: impl Stream<Item = Input>,
        write: impl FnOnce(mpsc::Receiver<Bytes>) -> W,
    ) {
        let (Self { protocol, session, unseen }, (to, messages)) = (self, mpsc::channel(QUEUE));
        let ExecSession { stdin, stdout, stderr, resize, exit } = session;
        let run = async move {
            let (seen, ended) = follow(stdout, stderr, exit, &to).await;
            if let Some(log) = unseen.filter(|_| !seen && ended.is_ok()) {
                attach::tell(&log, &to).await;
            }
            if let Some(status) = channel::status(protocol, &ended) {
                let _ = to.send(status).await;
            }
        };

        tokio::select! {
            _ = futures::future::join(run, write(messages)) => {}
            () = listen(inputs, stdin, resize) => {}
        }
    }
}

/// Sends what a process prints until it has ended; whether there was anything, and how it ended.
async fn follow(
    stdout: Option<OutputStream>,
    stderr: Option<OutputStream>,
    exit: BoxFuture<'static, Result<i32>>,
    to: &mpsc::Sender<Bytes>,
) -> (bool, Result<i32>) {
    let (seen, over) = (AtomicBool::new(false), CancellationToken::new());
    let (ended, (), ()) = tokio::join!(
        exit.inspect(|_| over.cancel()),
        pump(stdout, STDOUT, to, &seen, &over),
        pump(stderr, STDERR, to, &seen, &over),
    );
    (seen.load(Ordering::Relaxed), ended)
}

/// Sends what a process prints on one stream, in pieces, until it closes its side or, when it is `over`, nothing more comes. A slow client gets all of
/// it: only reading is timed.
async fn pump(
    stream: Option<OutputStream>,
    channel: u8,
    to: &mpsc::Sender<Bytes>,
    seen: &AtomicBool,
    over: &CancellationToken,
) {
    let Some(mut stream) = stream else { return };
    let mut buffer = vec![0; PIECE];
    loop {
        let silence = async {
            over.cancelled().await;
            tokio::time::sleep(DRAIN).await;
        };
        let read = tokio::select! {
            read = stream.read(&mut buffer) => read,
            () = silence => return,
        };
        let Ok(n @ 1..) = read else { return };
        seen.store(true, Ordering::Relaxed);
        let piece = channel::output(channel, buffer.get(..n).unwrap_or_default());
        if to.send(piece).await.is_err() {
            return;
        }
    }
}

/// Takes what the client sends. Resolves when the client has gone.
async fn listen(
    inputs: impl Stream<Item = Input>,
    mut stdin: Option<InputStream>,
    resize: Option<mpsc::Sender<TerminalSize>>,
) {
    let mut inputs = pin!(inputs);
    while let Some(input) = inputs.next().await {
        match input {
            Input::Stdin(data) => {
                if let Some(input) = &mut stdin
                    && (input.write_all(&data).await.is_err() || input.flush().await.is_err())
                {
                    // The process does not read any more; what it prints is still wanted.
                    stdin = None;
                }
            }
            Input::EndOfStdin => {
                if let Some(mut input) = stdin.take() {
                    let _ = input.shutdown().await;
                }
            }
            Input::Resize(size) => {
                if let Some(resize) = &resize {
                    let _ = resize.try_send(size);
                }
            }
            Input::Ignored => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_gets_all_that_a_process_has_printed() {
        let (to, mut messages) = mpsc::channel(1);
        let printed: OutputStream = Box::new(std::io::Cursor::new(vec![b'x'; 5 * PIECE]));
        let run = async move {
            // Something else holds the other stream open.
            let (held, _open) = tokio::io::duplex(1);
            follow(Some(printed), Some(Box::new(held)), std::future::ready(Ok(3)).boxed(), &to).await
        };
        let read = async {
            let mut length = 0;
            while let Some(message) = messages.recv().await {
                length += message.len() - 1;
                tokio::time::sleep(2 * DRAIN).await;
            }
            length
        };
        let ((seen, ended), length) = tokio::join!(run, read);
        assert_eq!((seen, ended.unwrap(), length), (true, 3, 5 * PIECE));
    }
}
