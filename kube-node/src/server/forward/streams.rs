//! Ports over SPDY: a client opens two streams for each of its connections.

use std::time::Duration;

use cri_client::streaming::spdy::{Session, Stream};
use tokio::time::{Instant, sleep_until};

use super::Target;
use super::pairs::{Pair, Pairs, Request};

/// How long a stream waits for the other one of its connection.
const PATIENCE: Duration = Duration::from_secs(30);

/// Serves connections until the client has gone.
pub(super) async fn serve(mut session: Session, target: Target) {
    let mut pairs = Pairs::new();
    loop {
        let patience_ends = pairs.oldest().map(|since| since + PATIENCE);
        let stream = tokio::select! {
            stream = session.accept() => stream,
            () = sleep_until(patience_ends.unwrap_or_else(Instant::now)), if patience_ends.is_some() => {
                // Dropping a stream resets it.
                drop(pairs.give_up());
                continue;
            }
        };
        let Some(stream) = stream else { return };
        let Some(request) = Request::of(stream.headers(), stream.id()) else {
            tracing::debug!(headers = ?stream.headers(), "ignoring a stream with invalid port-forward headers");
            continue;
        };
        if let Some(pair) = pairs.add(request, stream, Instant::now()) {
            tokio::spawn(carry(target.clone(), pair));
        }
    }
}

/// Carries one connection. What goes wrong is said on the stream for errors before the other one ends.
async fn carry(target: Target, Pair { port, data, errors }: Pair<Stream>) {
    let (_, errors) = errors.split();
    let (error, refused) = match target.connect(port).await {
        Ok(connection) => {
            let carried = data.carry(connection).await;
            (carried.err().map(|error| target.explain(port, &error)), None)
        }
        Err(error) => (Some(error), Some(data.split().1)),
    };
    // Whoever has gone needs no words.
    if let Some(error) = error {
        let _gone = errors.write(error).await;
    }
    let _gone = errors.finish().await;
    if let Some(refused) = refused {
        let _gone = refused.finish().await;
    }
}
