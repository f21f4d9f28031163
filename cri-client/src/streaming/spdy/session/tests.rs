use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{DuplexStream, duplex};

use super::*;
use crate::streaming::spdy::{Reader, Writer};

/// Returns a connected client session and server session.
fn connected() -> (Session, Session) {
    let (near, far) = duplex(1 << 10);
    (Session::client(near), Session::server(far))
}

async fn open_stream(client: &Session, server: &mut Session, name: &str) -> (Stream, Stream) {
    let (near, far) = tokio::join!(client.open([("Name", name)].into()), server.accept());
    (near.unwrap(), far.unwrap())
}

async fn read_to_end(mut reader: Reader) -> Result<Vec<u8>, StreamEnded> {
    let mut all = Vec::new();
    while let Some(data) = reader.next().await? {
        all.extend_from_slice(&data);
    }
    Ok(all)
}

/// Returns whether `work` blocks forever. The paused clock advances only when all tasks are idle.
async fn is_stuck(work: impl Future) -> bool {
    tokio::time::timeout(Duration::from_secs(1000), work).await.is_err()
}

#[tokio::test]
async fn spdy_stream_directions_close_independently() {
    let (client, mut server) = connected();
    let (near, far) = open_stream(&client, &mut server, "a").await;
    assert_eq!((far.headers().get("name"), far.id()), (Some("a"), 1));
    let (near_reads, near_writes) = near.split();
    let (far_reads, far_writes) = far.split();
    near_writes.write(vec![b'x'; 100_000]).await.unwrap();
    near_writes.finish().await.unwrap();
    assert_eq!(read_to_end(far_reads).await.unwrap().len(), 100_000);
    far_writes.write("an answer after the end").await.unwrap();
    far_writes.finish().await.unwrap();
    assert_eq!(read_to_end(near_reads).await.unwrap(), b"an answer after the end");
    assert!(client.shared.streams.lock().entries.is_empty(), "a stream that is over is forgotten");
}

#[tokio::test]
async fn spdy_dropped_stream_is_reset_without_affecting_others() {
    let (client, mut server) = connected();
    let (near, far) = open_stream(&client, &mut server, "a").await;
    let (other, far_other) = open_stream(&client, &mut server, "b").await;
    drop(near);
    assert_eq!(read_to_end(far.split().0).await, Err(StreamEnded));
    let writer: Writer = other.split().1;
    writer.write("here").await.unwrap();
    assert_eq!(far_other.split().0.next().await, Ok(Some(Bytes::from_static(b"here"))));
    drop(client);
    assert!(server.accept().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn spdy_unread_data_applies_backpressure_at_limit() {
    let (client, mut server) = connected();
    let (near, far) = open_stream(&client, &mut server, "a").await;
    let writer = near.split().1;
    let mut sent = 0;
    while !is_stuck(writer.write(vec![0; 64 << 10])).await {
        sent += 64 << 10;
    }
    assert!((MAX_BUFFERED_BYTES - (64 << 10)..MAX_BUFFERED_BYTES + (2 << 20)).contains(&sent), "{sent}");
    let mut reader = far.split().0;
    for _ in 0..20 {
        reader.next().await.unwrap();
    }
    assert!(!is_stuck(writer.write("more")).await, "reading makes room");
}

/// Returns a server [`Session`] and the raw client end of its connection.
fn raw_connection() -> (Session, DuplexStream) {
    let (near, far) = duplex(1 << 20);
    (Session::server(far), near)
}

async fn send_frames(connection: &mut DuplexStream, frames: &[Frame]) {
    let mut encoder = FrameEncoder::new();
    let mut bytes = BytesMut::new();
    for frame in frames {
        encoder.encode(frame, &mut bytes);
    }
    connection.write_all(&bytes).await.unwrap();
}

fn open(id: u32) -> Frame {
    Frame::SynStream { id, headers: Headers::default(), is_last: false }
}

#[tokio::test]
async fn spdy_answers_pings_and_closes_on_protocol_error() {
    for broken in [open(2), open(1), Frame::GoAway] {
        let (mut server, mut connection) = raw_connection();
        send_frames(&mut connection, &[Frame::Ping(1), open(3), broken.clone()]).await;
        assert_eq!(server.accept().await.map(|stream| stream.id()), Some(3));
        assert!(server.accept().await.is_none(), "{broken:?}");
    }
    let (_server, mut connection) = raw_connection();
    send_frames(&mut connection, &[Frame::Ping(5)]).await;
    let mut answer = [0; 12];
    connection.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer, [0x80, 3, 0, 6, 0, 0, 0, 4, 0, 0, 0, 5]);
}

#[tokio::test]
async fn spdy_drops_data_after_fin() {
    let (mut server, mut connection) = raw_connection();
    let data = |text: &'static str, is_last| Frame::Data { id: 1, data: text.into(), is_last };
    let reset = Frame::Reset { id: 1, status: CANCEL };
    send_frames(&mut connection, &[open(1), data("", true), data("late", false), data("", true), reset])
        .await;
    let (mut reader, _writer) = server.accept().await.unwrap().split();
    assert_eq!((reader.next().await, reader.next().await), (Ok(None), Err(StreamEnded)));
}

#[tokio::test]
async fn spdy_refuses_streams_beyond_limit() {
    let (client, mut server) = connected();
    let mut held = Vec::new();
    for _ in 0..MAX_STREAMS {
        held.push(open_stream(&client, &mut server, "a").await);
    }
    assert_eq!(client.open(Headers::default()).await.err(), Some(StreamEnded));
    held.pop();
    open_stream(&client, &mut server, "there is room again").await;
}

#[tokio::test(start_paused = true)]
async fn spdy_carry_writes_waiting_chunks_together() {
    let (client, mut server) = connected();
    let (near, far) = open_stream(&client, &mut server, "a").await;
    let (_reader, writer) = near.split();
    for chunk in ["a", "b", "c"] {
        writer.write(chunk).await.unwrap();
    }
    writer.finish().await.unwrap();
    assert!(is_stuck(std::future::pending::<()>()).await);

    let mut connection = RecordedWrites::default();
    far.carry(tokio::io::join(tokio::io::empty(), &mut connection)).await.unwrap();
    assert_eq!(connection.0, [b"abc"]);
}

#[derive(Default)]
struct RecordedWrites(Vec<Vec<u8>>);

impl AsyncWrite for RecordedWrites {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.push(slices.iter().flat_map(|slice| slice.to_vec()).collect());
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
