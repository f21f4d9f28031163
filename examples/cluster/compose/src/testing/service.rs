//! A test cluster's API as a `tower::Service`.

use std::fmt;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Body;
use kube::Client;
use tower::{BoxError, Service};

use super::TestCluster;

/// The largest request body, well above the API server's own limit.
const MAX_BODY_MIB: usize = 64;

#[derive(Debug, thiserror::Error)]
#[error("the request body exceeds {} MiB", MAX_BODY_MIB)]
struct BodyTooLarge;

/// A [`Service`] for HTTP requests with any body type, which `Client::new` of another major version of kube accepts.
///
/// A URI needs only its path and query. Responses are streamed, and an error status is a response like any other.
#[derive(Clone)]
#[non_exhaustive]
pub struct TestService {
    client: Client,
}

impl TestCluster {
    /// Returns [`client`](Self::client) as a service, with the same faults and request log.
    pub fn service(&self) -> TestService {
        TestService::new(self.client())
    }
}

impl TestService {
    /// Wraps a client, such as that of a [ServiceAccount](TestCluster::service_account_client) or the one that
    /// `explore` passes to an operator.
    pub fn new(client: Client) -> Self {
        Self { client }
    }
}

impl<B> Service<Request<B>> for TestService
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<kube::client::Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let client = self.client.clone();
        let (head, body) = request.into_parts();
        Box::pin(async move {
            let body = collect(body).await?;
            Ok(client.send(Request::from_parts(head, body.into())).await?)
        })
    }
}

impl fmt::Debug for TestService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestService").finish_non_exhaustive()
    }
}

/// Buffers a body, because kube's own body type cannot be built from a stream.
async fn collect<B>(body: B) -> Result<Vec<u8>, BoxError>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let mut body = pin!(body);
    let mut bytes = Vec::new();

    while let Some(frame) = body.frame().await {
        // A frame of trailers has no data.
        bytes.extend_from_slice(&frame.map_err(Into::into)?.into_data().unwrap_or_default());
        if bytes.len() > MAX_BODY_MIB << 20 {
            return Err(BodyTooLarge.into());
        }
    }
    Ok(bytes)
}
