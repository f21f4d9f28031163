//! Compresses watch lists: watches that begin with all existing objects.
//!
//! The response is one gzip member, made of independent deflate blocks. So a watch holds no compressor, which takes
//! about 300 kB, between two chunks. Only the initial events are compressed. Later ones are framed as stored blocks,
//! because compressing each for every watcher would cost far more than sending it.

use bytes::Bytes;
use flate2::{Compress, Compression, Crc, FlushCompress};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use http::header::{CONTENT_ENCODING, VARY};
use http::{HeaderValue, Response};
use http_body_util::BodyExt;
use kube_api_http::body::Body;

/// A gzip header without a name or a time (RFC 1952, 2.3).
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty stored block, which makes a decoder return all that it has read (RFC 1951, 3.2.4).
const SYNC_BLOCK: [u8; 5] = [0, 0, 0, 0xff, 0xff];
const FINAL_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];
/// The amount of initial events that is compressed together.
const BATCH_BYTES: usize = 256 * 1024;
/// A smaller batch is not worth setting up a compressor.
const MIN_COMPRESSED_BYTES: usize = 1024;

/// Gzips the response to a watch.
pub(super) fn compress(response: Response<Body>) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    parts.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));

    // The stream is fused, because it is polled again if it ends during the initial events.
    let events = body.into_data_stream().map(|Ok(event)| event).fuse().boxed();
    let encoder = WatchEncoder { events, checksum: Crc::new(), prefix: HEADER.to_vec(), is_initial: true };
    let chunks = stream::unfold(Some(encoder), |encoder| async move { Some(encoder?.next_chunk().await) });
    Response::from_parts(parts, Body::stream(chunks))
}

/// Turns a watch's events into the chunks of one gzip member.
struct WatchEncoder {
    events: BoxStream<'static, Bytes>,
    checksum: Crc,
    /// The bytes that precede the next chunk.
    prefix: Vec<u8>,
    /// Whether every event so far was available without waiting, as the initial ones are.
    is_initial: bool,
}

impl WatchEncoder {
    /// Returns the next chunk, and the encoder unless that chunk is the last.
    async fn next_chunk(mut self) -> (Bytes, Option<Self>) {
        let mut chunk = std::mem::take(&mut self.prefix);
        let batch = self.initial_batch();
        if batch.len() >= MIN_COMPRESSED_BYTES
            && let Some(blocks) = deflate(&batch)
        {
            chunk.extend(blocks);
            self.checksum.update(&batch);
            return (chunk.into(), Some(self));
        }

        let data = if batch.is_empty() { self.events.next().await } else { Some(batch.into()) };
        let Some(data) = data else {
            // The watch has ended. A gzip member ends with its data's checksum and length.
            chunk.extend(FINAL_BLOCK);
            chunk.extend(self.checksum.sum().to_le_bytes());
            chunk.extend(self.checksum.amount().to_le_bytes());
            return (chunk.into(), None);
        };

        self.checksum.update(&data);
        store(&data, &mut chunk);
        (chunk.into(), Some(self))
    }

    /// Collects initial events, without waiting for any. The batch is empty once they are over.
    fn initial_batch(&mut self) -> Vec<u8> {
        let mut batch = Vec::new();
        while self.is_initial && batch.len() < BATCH_BYTES {
            match self.events.next().now_or_never().flatten() {
                Some(event) => batch.extend_from_slice(&event),
                None => self.is_initial = false,
            }
        }
        batch
    }
}

/// Returns compressed blocks that end with a [`SYNC_BLOCK`], or `None` if they are no smaller than the data.
fn deflate(data: &[u8]) -> Option<Vec<u8>> {
    // A flush is complete only if it leaves room in the output. `flate2`'s writer does not ensure that.
    let mut blocks = Vec::with_capacity(data.len());
    let with_zlib_header = false;
    let mut compressor = Compress::new(Compression::fast(), with_zlib_header);

    // If compression fails, the caller sends the data uncompressed.
    compressor.compress_vec(data, &mut blocks, FlushCompress::Sync).ok()?;
    if blocks.len() < data.len() { Some(blocks) } else { None }
}

/// Appends uncompressed blocks that end with a [`SYNC_BLOCK`].
fn store(data: &[u8], chunk: &mut Vec<u8>) {
    chunk.reserve(data.len() + 2 * SYNC_BLOCK.len());
    for block in data.chunks(u16::MAX.into()) {
        // A stored block starts with its type, its length and the length's complement (RFC 1951, 3.2.4).
        let length = u16::try_from(block.len()).unwrap_or(u16::MAX);
        chunk.push(0);
        chunk.extend(length.to_le_bytes());
        chunk.extend((!length).to_le_bytes());
        chunk.extend_from_slice(block);
    }
    chunk.extend(SYNC_BLOCK);
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::GzDecoder;

    use super::*;

    #[tokio::test]
    async fn compressed_watch_delivers_each_event_without_waiting_for_more() {
        let (sender, events) = futures::channel::mpsc::unbounded();
        let initial: Vec<Bytes> = (0..30_000).map(|n| format!("{{\"initial\":{n}}}\n").into()).collect();
        for event in &initial {
            sender.unbounded_send(event.clone()).unwrap();
        }
        let mut chunks = compress(Response::new(Body::stream(events))).into_body().into_data_stream();
        let mut decoder = GzDecoder::new(Vec::new());
        let mut expected = initial.concat();
        let mut sent = 0;
        let mut decode_available = |decoder: &mut GzDecoder<Vec<u8>>| {
            while let Some(Some(Ok(chunk))) = chunks.next().now_or_never() {
                sent += chunk.len();
                decoder.write_all(&chunk).unwrap();
            }
            decoder.flush().unwrap();
            sent
        };
        assert!(decode_available(&mut decoder) < expected.len() / 2);
        for live in [vec![b'a'; 10], vec![b'b'; 200_000]] {
            assert!(*decoder.get_ref() == expected);
            expected.extend_from_slice(&live);
            sender.unbounded_send(live.into()).unwrap();
            decode_available(&mut decoder);
        }
        drop(sender);
        decode_available(&mut decoder);
        assert!(decoder.finish().unwrap() == expected);
    }
}
