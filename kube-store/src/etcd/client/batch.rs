//! A connection that makes few system calls.
//!
//! HTTP/2 flushes after each large frame, which is three writes for a transaction, and a buffer obeys every flush. Here flushes end in memory,
//! and a task that runs when the connection's own has done all it can sends what there is by then. Nothing waits for a clock.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream, duplex, join, split};

use crate::etcd::dial::Io;

/// The most bytes that are read or written with one call, and that wait in memory.
const BUFFER: usize = 64 * 1024;

/// What fails to be sent makes the next write fail.
pub(super) fn batched(connection: Box<dyn Io>) -> Box<dyn Io> {
    let ((reading, writing), (near, far)) = (split(connection), duplex(BUFFER));
    tokio::spawn(send(far, writing));
    Box::new(join(BufReader::with_capacity(BUFFER, reading), near))
}

/// Not `copy_buf`, which flushes only at the end: TLS would keep what a full socket has not taken.
async fn send(mut flushed: DuplexStream, mut connection: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER);
    while flushed.read_buf(&mut buffer).await? > 0 {
        connection.write_all(&buffer).await?;
        connection.flush().await?;
        buffer.clear();
    }
    connection.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_flushed_in_one_go_is_sent_at_once_and_the_end_after_it() {
        let (ours, mut theirs) = duplex(1024);
        let mut ours = batched(Box::new(ours));
        for piece in ["head", "body"] {
            ours.write_all(piece.as_bytes()).await.unwrap();
            ours.flush().await.unwrap();
        }
        drop(ours);
        let mut buffer = [0; 16];
        assert_eq!(theirs.read(&mut buffer).await.unwrap(), 8);
        assert_eq!((&buffer[..8], theirs.read(&mut [0]).await.unwrap()), (&b"headbody"[..], 0));
    }
}
