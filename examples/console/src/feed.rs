//! Streaming responses with one JSON value per line and empty lines as heartbeats.

use std::time::Duration;

use bytes::Bytes;
use futures::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, FutureExt, Stream, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::body::{Body, to_json};
use crate::error::Result;

/// The heartbeat interval. The page treats two missed heartbeats as a lost connection.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// The number of messages that are queued for a slow browser before the sender waits.
const QUEUE_LENGTH: usize = 4;

/// The last message of a stream.
#[derive(Serialize)]
#[serde(untagged)]
enum Outcome {
    Ended { end: bool },
    Failed { error: String, code: u16 },
}

/// Sends messages to a streaming response. A slow browser applies backpressure.
pub(crate) struct JsonLinesSender(mpsc::Sender<Bytes>);

impl JsonLinesSender {
    /// Returns a body that streams the messages from `work`, which runs only while the body is read. The last
    /// message is `end` or an error.
    pub(crate) fn body<F>(work: impl FnOnce(Self) -> F) -> Body
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(QUEUE_LENGTH);
        let outcome_sender = Self(sender.clone());
        let work = work(Self(sender));
        let producer = async move {
            let outcome = match work.await {
                Ok(()) => Outcome::Ended { end: true },
                Err(error) => Outcome::Failed { error: error.to_string(), code: error.status().as_u16() },
            };
            outcome_sender.send(&outcome).await;
        };

        // The producer is polled as a part of the body instead of being spawned, so that it is cancelled when the
        // browser goes away. It yields no line of its own.
        let lines = with_heartbeats(receiver).map(Some);
        let producer = producer.map(|()| None).into_stream();
        let frames =
            stream::select(lines, producer).filter_map(std::future::ready).map(|line| Ok(Frame::data(line)));
        StreamBody::new(frames).boxed_unsync()
    }

    pub(crate) async fn send(&self, message: &impl Serialize) {
        let mut line = to_json(message);
        line.push('\n');

        // This fails only if the body is gone, and then nothing is left to read the message.
        let _ = self.0.send(line.into()).await;
    }
}

/// Returns the lines of a channel until it is closed, with an empty line after each interval without one.
fn with_heartbeats(receiver: mpsc::Receiver<Bytes>) -> impl Stream<Item = Bytes> + Send {
    stream::unfold(receiver, |mut receiver| async move {
        let received = tokio::time::timeout(HEARTBEAT, receiver.recv()).await;
        match received {
            Ok(Some(line)) => Some((line, receiver)),
            Ok(None) => None,
            Err(_elapsed) => Some((Bytes::from_static(b"\n"), receiver)),
        }
    })
}

/// Reads the next line, up to `max_bytes`. Returns `None` at the end of the stream.
pub(crate) async fn read_line(
    reader: &mut (impl AsyncBufRead + Unpin),
    max_bytes: u64,
) -> Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    reader.take(max_bytes).read_until(b'\n', &mut line).await?;
    if line.is_empty() { Ok(None) } else { Ok(Some(line)) }
}
