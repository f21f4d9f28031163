//! A session over SPDY, which is what a stock API server speaks to nodes: the client opens a stream for each channel.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cri_client::streaming::spdy::{Reader, Session, Writer};
use futures::{Stream, StreamExt, stream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::process::Process;
use crate::seam::ExecRequest;
use crate::server::channel::{self, Input, RESIZE, STATUS, STDERR, STDIN, STDOUT};
use crate::server::upgrade::LINGER;

/// How long a client may take to open its streams.
const PATIENCE: Duration = Duration::from_secs(30);

/// Channels by the types of their streams.
pub(super) type Expected = BTreeMap<&'static str, u8>;

pub(super) fn expected(request: &ExecRequest) -> Expected {
    let all = [
        ("error", STATUS, true),
        ("stdin", STDIN, request.stdin),
        ("stdout", STDOUT, request.stdout),
        ("stderr", STDERR, request.stderr && !request.tty),
        ("resize", RESIZE, request.tty),
    ];
    all.into_iter().filter_map(|(name, channel, is_wanted)| is_wanted.then_some((name, channel))).collect()
}

pub(super) async fn serve(mut session: Session, expected: Expected, process: Process) {
    let Ok(Some((mut readers, writers))) = timeout(PATIENCE, accept(&mut session, expected)).await else {
        return;
    };
    let typed = pieces(readers.remove(&STDIN)).map(Input::Stdin).chain(stream::iter([Input::EndOfStdin]));
    let sizes = pieces(readers.remove(&RESIZE))
        .map(|size| channel::size(&size).map_or(Input::Ignored, Input::Resize));
    drop(readers);
    let inputs = stream::select(typed, sizes).chain(stream::pending()).boxed();
    tokio::select! {
        () = process.carry(inputs, |messages| write(messages, writers)) => {}
        () = async { while session.accept().await.is_some() {} } => {}
    }
}

/// Both halves of the streams, by channel; nothing if the client goes before.
async fn accept(
    session: &mut Session,
    mut expected: Expected,
) -> Option<(BTreeMap<u8, Reader>, BTreeMap<u8, Writer>)> {
    let (mut readers, mut writers) = (BTreeMap::new(), BTreeMap::new());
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

fn pieces(reader: Option<Reader>) -> impl Stream<Item = Bytes> {
    stream::unfold(reader, |mut reader| async { Some((reader.as_mut()?.next().await.ok()??, reader)) })
}

/// A client that has gone is noticed elsewhere.
async fn write(mut messages: mpsc::Receiver<Bytes>, writers: BTreeMap<u8, Writer>) {
    while let Some(message) = messages.recv().await {
        if let Some(writer) = message.first().and_then(|channel| writers.get(channel)) {
            let _gone = writer.write(message.slice(1..)).await;
        }
    }
    for writer in writers.into_values() {
        let _gone = writer.finish().await;
    }
    // To close the connection from here would drop what has not been sent yet.
    tokio::time::sleep(LINGER).await;
}
