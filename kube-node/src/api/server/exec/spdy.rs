//! Exec and attach over SPDY, which the upstream API server uses to reach kubelets. The client opens one
//! stream per channel.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cri_client::internal::spdy::{Reader, Session, Writer};
use futures::{Stream, StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::process::ExecSessionRelay;
use crate::{
    api::server::{
        channel::{self, ExecClientMessage, RESIZE, STATUS, STDERR, STDIN, STDOUT},
        upgrade::LINGER,
    },
    seam::ExecRequest,
};

/// How long a client may take to open its streams.
const STREAM_CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The channel number for each `streamtype` that the client must open.
pub(super) type ExpectedSpdyStreams = BTreeMap<&'static str, u8>;

pub(super) fn expected_streams(request: &ExecRequest) -> ExpectedSpdyStreams {
    let mut expected = BTreeMap::from([("error", STATUS)]);
    if request.stdin {
        expected.insert("stdin", STDIN);
    }
    if request.stdout {
        expected.insert("stdout", STDOUT);
    }

    // A TTY merges stderr into stdout.
    if request.tty {
        expected.insert("resize", RESIZE);
    } else if request.stderr {
        expected.insert("stderr", STDERR);
    }
    expected
}

/// Relays an exec or attach session until it ends or the client disconnects.
pub(super) async fn serve(mut session: Session, expected: ExpectedSpdyStreams, process: ExecSessionRelay) {
    let Ok(Some((mut readers, writers))) =
        timeout(STREAM_CREATION_TIMEOUT, accept_streams(&mut session, expected)).await
    else {
        tracing::debug!("ending a SPDY session, because the client did not open its streams");
        return;
    };

    let stdin = chunks(readers.remove(&STDIN))
        .map(ExecClientMessage::Stdin)
        .chain(stream::iter([ExecClientMessage::StdinEof]));
    let sizes = chunks(readers.remove(&RESIZE)).map(|size| {
        channel::parse_terminal_size(&size).map_or(ExecClientMessage::Ignored, ExecClientMessage::Resize)
    });
    drop(readers);

    // The inputs never end, because the relay would take that for a disconnect. Over SPDY, a client has
    // disconnected when the session stops accepting streams.
    let inputs = stream::select(stdin, sizes).chain(stream::pending()).boxed();
    tokio::select! {
        () = process.relay(inputs, |messages| write(messages, writers)) => {}
        () = async { while session.accept().await.is_some() {} } => {}
    }
}

/// Accepts the expected streams and returns their readers and writers by channel. Returns `None` if the
/// client disconnects first.
async fn accept_streams(
    session: &mut Session,
    mut expected: ExpectedSpdyStreams,
) -> Option<(BTreeMap<u8, Reader>, BTreeMap<u8, Writer>)> {
    let mut readers = BTreeMap::new();
    let mut writers = BTreeMap::new();
    while !expected.is_empty() {
        let stream = session.accept().await?;
        if let Some(channel) = stream.headers().get("streamtype").and_then(|name| expected.remove(name)) {
            let (reader, writer) = stream.split();
            readers.insert(channel, reader);
            writers.insert(channel, writer);
        }
    }
    Some((readers, writers))
}

/// Reads a stream until it ends or fails. A stream that was not requested is empty.
fn chunks(reader: Option<Reader>) -> impl Stream<Item = Bytes> {
    stream::unfold(reader, |reader| async move {
        let mut reader = reader?;
        match reader.next().await {
            Ok(Some(chunk)) => Some((chunk, Some(reader))),
            Ok(None) | Err(_) => None,
        }
    })
}

/// Writes each message to its channel's stream. Write errors are ignored, because a client disconnect is
/// detected elsewhere.
async fn write(mut messages: mpsc::Receiver<Bytes>, writers: BTreeMap<u8, Writer>) {
    while let Some(message) = messages.recv().await {
        if let Some(writer) = message.first().and_then(|channel| writers.get(channel)) {
            let _gone = writer.write(message.slice(1..)).await;
        }
    }
    for writer in writers.into_values() {
        let _gone = writer.finish().await;
    }
    // Closing the connection now would drop data that has not been sent yet.
    tokio::time::sleep(LINGER).await;
}
