//! A connection wrapper that coalesces writes to reduce system calls.
//!
//! HTTP/2 flushes after each large frame, which makes three writes per transaction, and a plain buffer honors
//! every flush. Here flushes go to memory, and a separate task sends the accumulated bytes once the
//! connection's task yields. No timer is involved.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream, duplex, join, split};

use crate::net::byte_stream::AsyncByteStream;

/// The maximum number of bytes buffered, or transferred by one system call.
const BUFFER_SIZE: usize = 64 * 1024;

/// Wraps `connection` with read buffering and write coalescing. A send error surfaces on the next write.
pub(super) fn coalesce_writes(connection: Box<dyn AsyncByteStream>) -> Box<dyn AsyncByteStream> {
    let (reading, writing) = split(connection);
    let (buffer_in, buffer_out) = duplex(BUFFER_SIZE);
    tokio::spawn(forward_writes(buffer_out, writing));
    Box::new(join(BufReader::with_capacity(BUFFER_SIZE, reading), buffer_in))
}

/// Forwards buffered writes to the connection. `copy_buf` would flush only at the end, so TLS would hold back
/// data that a full socket did not accept.
async fn forward_writes(
    mut flushed: DuplexStream,
    mut connection: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_SIZE);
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
    async fn consecutive_flushes_coalesce_into_one_socket_write() {
        let (client, mut server) = duplex(1024);
        let mut client = coalesce_writes(Box::new(client));
        for piece in ["head", "body"] {
            client.write_all(piece.as_bytes()).await.unwrap();
            client.flush().await.unwrap();
        }
        drop(client);
        let mut buffer = [0; 16];
        assert_eq!(server.read(&mut buffer).await.unwrap(), 8);
        assert_eq!((&buffer[..8], server.read(&mut [0]).await.unwrap()), (&b"headbody"[..], 0));
    }
}
