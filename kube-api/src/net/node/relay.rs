//! Upgraded connections that end without loss. A socket that is closed answers whatever still comes, as a ping, with a reset, which drops
//! all that a slow client has not read yet.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::time::timeout;

/// How long a client may take to read the rest and hang up; a person may be paging through it.
const LINGER: Duration = Duration::from_secs(3600);

/// Says that nothing more comes, and keeps the connection until the client hangs up.
pub(crate) async fn linger(mut client: impl AsyncRead + AsyncWrite + Unpin) {
    let drain = async {
        client.shutdown().await?;
        copy(&mut client, &mut sink()).await
    };
    let _gone = timeout(LINGER, drain).await;
}

/// Carries bytes both ways. That the kubelet takes no more, or is gone, keeps nothing from the client that it has sent.
pub(super) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    kubelet: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let ((mut said, mut to_client), (mut answers, mut to_kubelet)) = (split(client), split(kubelet));
    let up = async {
        let _unheard = copy(&mut said, &mut to_kubelet).await;
        let _gone = to_kubelet.shutdown().await;
        copy(&mut said, &mut sink()).await.map(drop)
    };
    let down = async {
        let copied = copy(&mut answers, &mut to_client).await;
        to_client.shutdown().await.and(Ok(copied))
    };
    tokio::pin!(up, down);
    tokio::select! {
        hung_up = &mut up => {
            hung_up?;
            down.await?.map(drop)
        }
        sent = &mut down => {
            let copied = sent?;
            let _gone = timeout(LINGER, up).await;
            copied.map(drop)
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_that_pings_gets_everything_from_a_kubelet_that_has_gone() {
        let ((mut client, near), (far, mut kubelet)) = (duplex(16), duplex(1000));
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
}
