//! A pool of idle HTTP/1 connections to one server or Service.

use std::time::Duration;

use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of idle connections to all destinations of one pool.
const MAX_TOTAL_IDLE: usize = 256;

/// Idle HTTP/1 connections for request bodies of type `B`. A connection is reused only for its destination `K`.
#[derive(Debug)]
pub(crate) struct ConnectionPool<B, K = ()> {
    /// The idle connections, most recently used last.
    idle: Mutex<Vec<IdleConnection<B, K>>>,
    /// The maximum number of idle connections to one destination.
    max_idle: usize,
}

#[derive(Debug)]
struct IdleConnection<B, K> {
    since: Instant,
    destination: K,
    connection: SendRequest<B>,
}

impl<B: Body + 'static, K: PartialEq> ConnectionPool<B, K> {
    pub(crate) fn new(max_idle: usize) -> Self {
        Self { idle: Mutex::default(), max_idle }
    }

    /// Sends a request on an idle connection, or else on one from `dial`. The caller
    /// [releases](Self::release) the connection once the response body has been read.
    pub(crate) async fn send<E, F: Future<Output = Result<SendRequest<B>, E>>>(
        &self,
        destination: &K,
        mut request: Request<B>,
        dial: impl FnOnce() -> F,
        map_error: impl FnOnce(hyper::Error) -> E,
    ) -> Result<(Response<Incoming>, SendRequest<B>), E> {
        // A pooled connection may have closed while idle. The request is then unsent and safe to retry.
        while let Some(mut connection) = self.take(destination) {
            match connection.try_send_request(request).await {
                Ok(response) => return Ok((response, connection)),
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(map_error(error.into_error())),
                },
            }
        }
        let mut connection = dial().await?;
        let response = connection.send_request(request).await.map_err(map_error)?;
        Ok((response, connection))
    }

    /// Keeps a connection for reuse, unless the pool is full.
    pub(crate) fn release(&self, destination: K, connection: SendRequest<B>) {
        let mut idle = self.idle.lock();
        let existing = idle.iter().filter(|entry| entry.destination == destination).count();
        if existing < self.max_idle && idle.len() < MAX_TOTAL_IDLE {
            idle.push(IdleConnection { since: Instant::now(), destination, connection });
        }
    }

    /// Takes the most recently used connection to `destination`, and drops all that have expired or closed.
    fn take(&self, destination: &K) -> Option<SendRequest<B>> {
        let mut idle = self.idle.lock();
        idle.retain(|entry| entry.since.elapsed() < IDLE_TIMEOUT && entry.connection.is_ready());
        let index = idle.iter().rposition(|entry| entry.destination == *destination)?;
        Some(idle.remove(index).connection)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::Empty;
    use hyper_util::rt::TokioIo;

    use super::*;

    #[tokio::test]
    async fn pooled_connection_is_reused_only_for_its_destination() {
        let (stream, _server) = tokio::io::duplex(64);
        let (mut connection, driver) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(driver);
        connection.ready().await.unwrap();
        let pool = ConnectionPool::<Empty<Bytes>, &str>::new(1);
        pool.release("a", connection);
        assert_eq!(
            ["b", "a", "a"].map(|destination| pool.take(&destination).is_some()),
            [false, true, false]
        );
    }
}
