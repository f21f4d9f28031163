//! A pool of idle HTTP/1 connections to one server.

use std::time::Duration;

use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The idle HTTP/1 connections to one server, for request bodies of type `B`.
#[derive(Debug)]
pub(crate) struct ConnectionPool<B> {
    idle: Mutex<Vec<(Instant, SendRequest<B>)>>,
    max_idle: usize,
}

impl<B: Body + 'static> ConnectionPool<B> {
    pub(crate) fn new(max_idle: usize) -> Self {
        Self { idle: Mutex::default(), max_idle }
    }

    /// Sends a request on an idle connection, or else on one from `dial`. The caller
    /// [releases](Self::release) the connection once the response body has been read.
    pub(crate) async fn send<E, F: Future<Output = Result<SendRequest<B>, E>>>(
        &self,
        mut request: Request<B>,
        dial: impl FnOnce() -> F,
        map_error: impl FnOnce(hyper::Error) -> E,
    ) -> Result<(Response<Incoming>, SendRequest<B>), E> {
        // A pooled connection may have closed while idle. The request is then unsent and safe to retry.
        while let Some(mut connection) = self.take() {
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
    pub(crate) fn release(&self, connection: SendRequest<B>) {
        let mut idle = self.idle.lock();
        if idle.len() < self.max_idle {
            idle.push((Instant::now(), connection));
        }
    }

    fn take(&self) -> Option<SendRequest<B>> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, connection)| since.elapsed() < IDLE_TIMEOUT && connection.is_ready());
        idle.pop().map(|(_, connection)| connection)
    }
}
