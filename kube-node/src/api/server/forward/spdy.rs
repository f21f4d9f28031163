//! Port forwarding over SPDY. The client opens a data stream and an error stream for each connection.

use std::time::Duration;

use cri_client::internal::spdy::{Session, Stream};
use tokio::time::{Instant, sleep_until};

use super::PortForwardTarget;
use super::pairs::{PortForwardStreamPair, StreamHeaders, UnpairedStreams};

/// How long a port-forward data or error stream waits for the other stream of its connection.
const STREAM_PAIR_TIMEOUT: Duration = Duration::from_secs(30);

/// Forwards connections until the client disconnects.
pub(super) async fn serve(mut session: Session, target: PortForwardTarget) {
    let mut pairs = UnpairedStreams::new();
    loop {
        let deadline = pairs.oldest().map(|since| since + STREAM_PAIR_TIMEOUT);
        let stream = tokio::select! {
            stream = session.accept() => stream,
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                // Dropping the unpaired SPDY stream resets it.
                drop(pairs.pop_oldest());
                continue;
            }
        };
        let Some(stream) = stream else { return };
        let Some(request) = StreamHeaders::parse(stream.headers(), stream.id()) else {
            tracing::debug!(headers = ?stream.headers(), "ignoring a stream with invalid port-forward headers");
            continue;
        };
        if let Some(pair) = pairs.add(request, stream, Instant::now()) {
            tokio::spawn(forward_connection(target.clone(), pair));
        }
    }
}

/// Forwards one connection. A failure is written to the error stream before the data stream is closed.
async fn forward_connection(target: PortForwardTarget, pair: PortForwardStreamPair<Stream>) {
    let PortForwardStreamPair { port, data, errors } = pair;
    let (_, errors) = errors.split();

    // Write errors mean that the client has disconnected, and are ignored.
    match target.connect(port).await {
        Ok(connection) => {
            if let Err(error) = data.carry(connection).await {
                let message = target.error_message(port, &error);
                let _gone = errors.write(message).await;
            }
            let _gone = errors.finish().await;
        }
        Err(error) => {
            let (_, data) = data.split();
            let message = target.error_message(port, &error);
            let _gone = errors.write(message).await;
            let _gone = errors.finish().await;
            let _gone = data.finish().await;
        }
    }
}
