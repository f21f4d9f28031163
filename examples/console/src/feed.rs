//! Streaming responses with one JSON value per line and empty lines as heartbeats.

use std::time::Duration;

use bytes::Bytes;
use futures::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, FutureExt, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::body::Body;
use crate::error::Result;

/// The heartbeat interval. The page treats two missed heartbeats as a lost connection.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// Sends messages to a streaming response. A slow browser applies backpressure.
pub(crate) struct JsonLinesSender(mpsc::Sender<Bytes>);

impl JsonLinesSender {
    /// Returns a body that streams the messages from `work`, which runs only while the body is read. The last
    /// message is `end` or an error.
    pub(crate) fn body<F>(work: impl FnOnce(Self) -> F) -> Body
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (sender, receiver) = mpsc::channel(4);
        let last = Self(sender.clone());
        let work = work(Self(sender));
        let work = async move {
            let outcome = work.await.map_or_else(
                |error| json!({"error": error.to_string(), "code": error.status().as_u16()}),
                |()| json!({"end": true}),
            );
            last.send(&outcome).await;
        };
        let lines = stream::unfold(receiver, async |mut receiver| {
            let line = tokio::time::timeout(HEARTBEAT, receiver.recv()).await;
            Some((Some(line.unwrap_or(Some(Bytes::from_static(b"\n")))?), receiver))
        });
        let both = stream::select(lines, work.map(|()| None).into_stream());
        StreamBody::new(both.filter_map(async |line| Some(Ok(Frame::data(line?))))).boxed_unsync()
    }

    pub(crate) async fn send(&self, message: &Value) {
        let _unless_closed = self.0.send(format!("{message}\n").into()).await;
    }
}

/// Reads the next line, up to `max_bytes`. Returns `None` at the end of the stream.
pub(crate) async fn read_line(
    reader: &mut (impl AsyncBufRead + Unpin),
    max_bytes: u64,
) -> Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    Ok((reader.take(max_bytes).read_until(b'\n', &mut line).await? > 0).then_some(line))
}
