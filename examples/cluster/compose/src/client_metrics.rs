//! Records a client's requests in the `rest_client_*` metrics.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use kube_api::serve::record_client_request;
use tokio::time::Instant;
use tower::Service;

/// A service that records the status and the latency of each request, up to the response's headers.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct MeasuredService<S> {
    inner: S,
    host: Arc<str>,
}

impl<S> MeasuredService<S> {
    /// Wraps `inner`, whose requests get `host` as their label.
    pub fn new(inner: S, host: &str) -> Self {
        Self { inner, host: host.into() }
    }
}

impl<S, In, Out> Service<Request<In>> for MeasuredService<S>
where
    S: Service<Request<In>, Response = Response<Out>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let (method, host, started) = (request.method().clone(), Arc::clone(&self.host), Instant::now());
        let response = self.inner.call(request);
        Box::pin(async move {
            let response = response.await;
            let status = response.as_ref().ok().map(Response::status);
            record_client_request((method.as_str(), &host), started.elapsed(), status);
            response
        })
    }
}
