//! Relays an upgraded connection, such as a WebSocket.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, split};
use tokio::time::timeout;

/// How long one direction may go on after the other has ended. An endpoint that ignores the end of its input would
/// otherwise hold the connection of a client that is gone.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(30);

/// Either side may close or reset the tunnel, so errors are not worth reporting.
pub(crate) async fn tunnel(client: OnUpgrade, endpoint: OnUpgrade) {
    let Ok((client, endpoint)) = tokio::try_join!(client, endpoint) else { return };
    let (from_client, to_client) = split(TokioIo::new(client));
    let (from_endpoint, to_endpoint) = split(TokioIo::new(endpoint));
    let upload = pin!(relay(from_client, to_endpoint));
    let download = pin!(relay(from_endpoint, to_client));
    match select(upload, download).await {
        Either::Left((Ok(()), rest)) => _ = timeout(HALF_CLOSED_TIMEOUT, rest).await,
        Either::Right((Ok(()), rest)) => _ = timeout(HALF_CLOSED_TIMEOUT, rest).await,
        _ => {}
    }
}

async fn relay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    tokio::io::copy(&mut from, &mut to).await?;
    to.shutdown().await
}
