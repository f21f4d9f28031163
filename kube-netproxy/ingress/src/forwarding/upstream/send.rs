//! Endpoint selection and retries for upstream requests.
//!
//! An *attempt* passes over the endpoints that accept no connection, and ends at the first one that may have
//! received the request. The backend's retry policy decides both whether an endpoint may be passed over, and
//! whether a failed attempt is followed by another.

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
type SendResult<E> = Result<(UpstreamResponse, SocketAddr), E>;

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
    ) -> SendResult<UpstreamError> {
        frame_request(&mut request, backend, self).await?;

        let upload = request.body().progress();
        let endpoints = backend.endpoints_from(first).take(backend.retries.max_endpoints()).peekable();
        let mut attempts = Attempts { pool: self, backend, endpoints, request: Some(request), count: 0 };
        loop {
            let result = tokio::select! {
                biased;
                result = attempts.try_next() => result,
                () = upload.clone().idle_for(response_timeout) => {
                    Err(AttemptError::Failed(UpstreamError::ResponseTimeout))
                }
            };
            match result {
                Ok(response) => return Ok(response),
                Err(AttemptError::Final(error)) => return Err(error),
                Err(AttemptError::Failed(error)) => {
                    if !error.is_retried_by(backend.retries) || !attempts.can_retry() {
                        return Err(error);
                    }
                }
            }
        }
    }
}

/// The reason why an attempt got no response.
enum AttemptError {
    /// Another attempt may follow, if the retry policy covers this error.
    Failed(UpstreamError),
    /// The retry policy has already ruled out another endpoint.
    Final(UpstreamError),
}

/// The reason why no connection to an endpoint was opened.
enum ConnectError {
    /// The endpoint or its namespace has used up its share of the sockets.
    NoPermit,
    /// Connecting failed, and the retry policy allows the next endpoint.
    Retryable,
    /// Connecting failed in a way that the retry policy does not cover.
    Final,
}

/// The state of one request across its attempts.
struct Attempts<'a, I: Iterator> {
    pool: &'a Arc<ConnectionPool>,
    backend: &'a Backend,
    /// The endpoints that have not been tried.
    endpoints: Peekable<I>,
    /// `None` once the request has been sent, unless it may be sent again.
    request: Option<Request<UpstreamBody>>,
    /// The number of attempts that have started.
    count: usize,
}

impl<I: Iterator<Item = SocketAddr>> Attempts<'_, I> {
    fn can_retry(&mut self) -> bool {
        self.count < MAX_ATTEMPTS && self.can_resend() && self.endpoints.peek().is_some()
    }

    fn can_resend(&self) -> bool {
        self.request.is_some()
    }

    /// Makes one attempt: sends the request to the next endpoint that accepts a connection.
    async fn try_next(&mut self) -> SendResult<AttemptError> {
        let is_first_attempt = self.count == 0;
        self.count += 1;

        // The error to report if no connection can be opened.
        let mut failure = UpstreamError::Unreachable;

        while let Some(endpoint) = self.endpoints.next() {
            let key = ConnectionPoolKey::new(self.backend, endpoint);

            // Only the first attempt takes an idle connection, since that may send the request twice.
            if is_first_attempt && let Some(pooled) = self.pool.take(&key) {
                match self.send_on(key.clone(), pooled).await {
                    Err(AttemptError::Failed(UpstreamError::Unreachable)) if self.can_resend() => {}
                    result => return result,
                }

                // A healthy endpoint may close an idle connection just as a request is sent, so it gets a new one. It
                // may have received the request, though, so going on to another endpoint has to be a new attempt.
                return match connect(self.pool, self.backend, &key).await {
                    Ok(connection) => self.send_on(key, connection).await,
                    Err(ConnectError::NoPermit) => Err(AttemptError::Failed(UpstreamError::Unreachable)),
                    Err(ConnectError::Retryable) => Err(AttemptError::Failed(failure)),
                    Err(ConnectError::Final) => Err(AttemptError::Final(failure)),
                };
            }

            match connect(self.pool, self.backend, &key).await {
                Ok(connection) => return self.send_on(key, connection).await,
                Err(ConnectError::NoPermit) => failure = UpstreamError::Overloaded,
                Err(ConnectError::Retryable) => {}
                Err(ConnectError::Final) => return Err(AttemptError::Final(failure)),
            }
        }
        Err(AttemptError::Failed(failure))
    }

    async fn send_on(
        &mut self,
        key: ConnectionPoolKey,
        mut connection: PooledConnection,
    ) -> SendResult<AttemptError> {
        let request = self.request.take().ok_or(AttemptError::Final(UpstreamError::Unreachable))?;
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
                Err(AttemptError::Failed(failure.error().into()))
            }
        }
    }
}

/// Opens a new connection to an endpoint of `backend`.
async fn connect(
    pool: &ConnectionPool,
    backend: &Backend,
    key: &ConnectionPoolKey,
) -> Result<PooledConnection, ConnectError> {
    let endpoint = key.endpoint;
    let permit =
        pool.sockets.try_acquire(&backend.namespace, Some(endpoint)).ok_or(ConnectError::NoPermit)?;

    // Boxed so that the large connect future does not inflate the future of every request.
    let error = match Box::pin(pool.connect(key, backend.connect_timeout, permit)).await {
        Ok(connection) => return Ok(connection),
        Err(error) => error,
    };
    tracing::debug!(%endpoint, %error, "failed to connect to endpoint");

    // The policy is applied here, since an `UpstreamError` does not tell a connect timeout from other failures.
    let policy = backend.retries;
    let is_retried = if error.is::<Elapsed>() { policy.on_timeout } else { policy.on_error };
    Err(if is_retried { ConnectError::Retryable } else { ConnectError::Final })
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
