//! Relays upgraded connections and closes them without losing data. A closed socket answers any further data,
//! such as a ping, with a TCP reset, which discards everything that a slow client has not read yet.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::time::timeout;

/// The time a client has to read the remaining data and close. It is long because a user may be reading in a pager.
const LINGER_TIMEOUT: Duration = Duration::from_secs(3600);
/// The most bytes relayed at once, which is what rustls encrypts for one system call.
pub(super) const BATCH_BYTES: usize = 64 << 10;

/// Shuts down the write side, then drains the connection until the client closes it.
pub(crate) async fn linger(mut client: impl AsyncRead + AsyncWrite + Unpin) {
    let drain = async {
        client.shutdown().await?;
        copy(&mut client, &mut sink()).await
    };
    // After an error or the timeout, there is nothing left to do but close the connection.
    let _ = timeout(LINGER_TIMEOUT, drain).await;
}

/// Copies bytes in both directions. The client receives everything that the kubelet sent, even if the kubelet
/// stops reading or disconnects.
pub(super) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    kubelet: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_kubelet, mut to_kubelet) = split(kubelet);
    let up = async {
        // A kubelet that has stopped reading may still have output on its way, so these errors end nothing. The
        // client's further input is discarded.
        let _ = copy_in_batches(&mut from_client, &mut to_kubelet).await;
        let _ = to_kubelet.shutdown().await;
        copy(&mut from_client, &mut sink()).await.map(drop)
    };
    let down = async {
        // The outer result is that of the shutdown. A failed copy is reported only after lingering.
        let copied = copy_in_batches(&mut from_kubelet, &mut to_client).await;
        to_client.shutdown().await.and(Ok(copied))
    };

    tokio::pin!(up, down);
    tokio::select! {
        hung_up = &mut up => {
            hung_up?;
            down.await?
        }
        sent = &mut down => {
            let copied = sent?;
            // Everything is sent, so it does not matter how the client's side ends.
            let _ = timeout(LINGER_TIMEOUT, up).await;
            copied
        }
    }
}

/// Copies whatever has arrived, without waiting for more. [`copy`] would send a TLS record and wake the peer for
/// each 8 KiB.
async fn copy_in_batches(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut batch = Vec::with_capacity(BATCH_BYTES);
    while from.read_buf(&mut batch).await? > 0 {
        to.write_all(&batch).await?;
        to.flush().await?;
        batch.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{duplex, join};
    use tokio_util::io::InspectWriter;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn relay_delivers_all_data_to_slow_client_after_kubelet_closes() {
        let (mut client, near) = duplex(16);
        let (far, mut kubelet) = duplex(1000);
        kubelet.write_all(&[7; 1000]).await.unwrap();
        drop(kubelet);
        let relayed = tokio::spawn(relay(near, far));
        let mut length = 0;
        while let read @ 1.. = client.read(&mut [0; 10]).await.unwrap() {
            length += read;
            client.write_all(b"ping").await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert_eq!((length, relayed.is_finished()), (1000, false));
        drop(client);
        relayed.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn relay_writes_waiting_data_in_large_batches() {
        let sent = vec![7; BATCH_BYTES + 1];
        let mut up = Vec::new();
        let mut down = Vec::new();
        let client = join(&sent[..], InspectWriter::new(sink(), |written| down.push(written.len())));
        let kubelet = join(&sent[..], InspectWriter::new(sink(), |written| up.push(written.len())));

        relay(client, kubelet).await.unwrap();
        assert_eq!([up, down], [[BATCH_BYTES, 1]; 2]);
    }
}
