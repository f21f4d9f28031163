//! Endpoint selection and retries for upstream requests.

use std::iter::Peekable;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use tokio::time::error::Elapsed;

use super::framing::{frame_request, frame_response};
use super::pool::{ConnectionPoolKey, PooledConnection};
use super::{ConnectionPool, UpstreamBody, UpstreamError, UpstreamResponse};
use crate::backends::backend::Backend;

/// Maximum number of endpoints that get one request, so that a request that crashes them cannot crash all.
const MAX_ATTEMPTS: usize = 3;

/// A response, with the endpoint that sent it.
type SendResult = Result<(UpstreamResponse, SocketAddr), UpstreamError>;

impl ConnectionPool {
    /// Sends a request to the first endpoint that accepts a connection, starting at index `first` or in
    /// round-robin order. If that endpoint fails or times out before its response, an idempotent request whose
    /// body is buffered goes to the next one.
    pub(crate) async fn send(
        self: &Arc<Self>,
        backend: &Backend,
        first: Option<usize>,
        mut request: Request<UpstreamBody>,
        response_timeout: Duration,
    ) -> SendResult {
        frame_request(&mut request, backend, self).await?;

        let upload = request.body().progress();
        let endpoints = backend.endpoints_from(first).take(backend.retries.max_endpoints()).peekable();
        let mut attempts = Attempts { pool: self, backend, endpoints, request: Some(request), count: 0 };
        loop {
            let result = tokio::select! {
                biased;
                result = attempts.try_next() => result,
                () = upload.clone().idle_for(response_timeout) => Err(UpstreamError::ResponseTimeout),
            };
            match result {
                Err(error) if error.is_retried_by(backend.retries) && attempts.can_retry() => {}
                result => return result,
            }
        }
    }
}

/// The state of one request across its attempts.
struct Attempts<'a, I: Iterator> {
    pool: &'a Arc<ConnectionPool>,
    backend: &'a Backend,
    /// The endpoints that have not been tried.
    endpoints: Peekable<I>,
    /// `None` once the request has been sent, unless it may be sent again.
    request: Option<Request<UpstreamBody>>,
    count: usize,
}

impl<I: Iterator<Item = SocketAddr>> Attempts<'_, I> {
    fn can_retry(&mut self) -> bool {
        self.count < MAX_ATTEMPTS && self.request.is_some() && self.endpoints.peek().is_some()
    }

    /// Sends the request to the next endpoint that accepts a connection.
    async fn try_next(&mut self) -> SendResult {
        self.count += 1;
        let retries = self.backend.retries;
        let mut failure = UpstreamError::Unreachable;
        while let Some(endpoint) = self.endpoints.next() {
            let key = ConnectionPoolKey::new(self.backend, endpoint);

            // Only the first attempt takes an idle connection, since that may send the request twice. Once this
            // endpoint may have received it, going on to another has to count as a new attempt.
            let mut has_sent = false;
            if self.count == 1
                && let Some(pooled) = self.pool.take(&key)
            {
                match self.send_on(key.clone(), pooled).await {
                    // A healthy endpoint may close an idle connection just as a request is sent.
                    Err(UpstreamError::Unreachable) if self.request.is_some() => has_sent = true,
                    result => return result,
                }
            }

            let Some(permit) = self.pool.sockets.try_acquire(&self.backend.namespace, Some(endpoint)) else {
                if has_sent {
                    return Err(UpstreamError::Unreachable);
                }
                failure = UpstreamError::Overloaded;
                continue;
            };

            // Boxed so that the large connect future does not inflate the future of every request.
            let error = match Box::pin(self.pool.connect(&key, self.backend.connect_timeout, permit)).await {
                Ok(connection) => return self.send_on(key, connection).await,
                Err(error) => error,
            };
            tracing::debug!(%endpoint, %error, "failed to connect to endpoint");

            let may_skip = if error.is::<Elapsed>() { retries.on_timeout } else { retries.on_error };
            if !may_skip {
                // The caller cannot tell a connect timeout from other failures, so this keeps it from retrying.
                self.request = None;
                break;
            }
            if has_sent {
                break;
            }
        }
        Err(failure)
    }

    async fn send_on(&mut self, key: ConnectionPoolKey, mut connection: PooledConnection) -> SendResult {
        let request = self.request.take().ok_or(UpstreamError::Unreachable)?;
        let upload = request.body().progress();
        let endpoint = key.endpoint;
        if self.backend.retries.is_enabled() {
            self.request = clone_for_retry(&request);
        }

        match connection.send(request).await {
            Ok(mut response) => {
                frame_response(&mut response);
                Ok((response.map(|body| self.pool.release_after(key, connection, upload, body)), endpoint))
            }
            Err(mut failure) => {
                tracing::debug!(%endpoint, error = %failure.error(), "upstream request failed");
                // A request of which nothing was written can be sent again, whatever its method and body.
                if let Some(unsent) = failure.take_message() {
                    self.request = Some(unsent);
                }
                Err(failure.error().into())
            }
        }
    }
}

/// Copies a request that is safe to send again even if an endpoint has received it.
fn clone_for_retry(request: &Request<UpstreamBody>) -> Option<Request<UpstreamBody>> {
    if !request.method().is_idempotent() {
        return None;
    }

    let mut copy = Request::new(request.body().try_clone()?);
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    *copy.extensions_mut() = request.extensions().clone();
    Some(copy)
}
