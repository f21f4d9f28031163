//! Records a client's requests in the `rest_client_*` metrics.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{FutureExt, Join, Map, Ready, join, ready};
use http::{Method, Request, Response};
use kube_api::internal::ClientRequestRecorder;
use tokio::time::Instant;
use tower::Service;

/// A service that records the status and the latency of each request, up to the response's headers.
#[derive(Clone, Debug)]
pub struct MeasuredService<S> {
    inner: S,
    recorder: Arc<ClientRequestRecorder>,
}

/// A request whose response has not arrived.
#[derive(Debug)]
pub struct PendingRequest {
    recorder: Arc<ClientRequestRecorder>,
    method: Method,
    started: Instant,
}

type RecordFn<T> = fn((T, PendingRequest)) -> T;

impl<S> MeasuredService<S> {
    /// Wraps `inner`, whose requests get `host` as their label.
    pub fn new(inner: S, host: &str) -> Self {
        Self { inner, recorder: Arc::new(ClientRequestRecorder::new(host)) }
    }
}

impl<S, In, Out> Service<Request<In>> for MeasuredService<S>
where
    S: Service<Request<In>, Response = Response<Out>>,
{
    type Response = S::Response;
    type Error = S::Error;
    // An `async` block would have to be boxed, which is an allocation per request.
    type Future = Map<Join<S::Future, Ready<PendingRequest>>, RecordFn<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let recorder = Arc::clone(&self.recorder);
        let method = request.method().clone();
        let pending = PendingRequest { recorder, method, started: Instant::now() };
        let record: RecordFn<Result<S::Response, S::Error>> = |(response, pending)| {
            let status = response.as_ref().ok().map(Response::status);
            pending.recorder.record(&pending.method, pending.started.elapsed(), status);
            response
        };
        join(self.inner.call(request), ready(pending)).map(record)
    }
}
