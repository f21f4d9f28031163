//! The service: from a request to an answer.

mod aggregated;
mod answer;
mod builder;
mod call;
mod closing;
mod components;
mod connect;
#[cfg(test)]
mod cost;
mod document;
mod egress;
mod health;
mod heavy;
mod inflight;
mod input;
mod kinds;
mod level;
mod metrics;
mod node;
mod pipe;
pub(crate) mod present;
mod read;
mod resource;
mod review;
mod socket;
mod write;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use kube_api_storage::body::Body;
use kube_api_storage::user::{InProcess, User};
use tower::Service;

pub use builder::Builder;

use crate::bootstrap::advertise::Advertiser;
use crate::net::node::NodeConnector;
use crate::policy::audit::Auditing;
use crate::policy::auth::{Authenticator, Authorizer};
use crate::policy::flow::Flow;
use crate::registry::Registry;
use crate::server::metrics::Metrics;

/// A Kubernetes API server: a [`tower::Service`] over HTTP requests. Cheap to clone; what it runs in the background ends
/// with the last clone.
///
/// Who asks is found out from the request: a [`crate::net::serve::ClientCertificate`] among its extensions or a bearer token.
/// [`ApiServer::as_user`] is for callers in the same process.
#[derive(Debug, Clone)]
pub struct ApiServer(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    registry: Arc<Registry>,
    authenticator: Authenticator,
    authorizer: Arc<dyn Authorizer>,
    nodes: Option<Arc<dyn NodeConnector>>,
    in_flight: inflight::InFlight,
    heavy: heavy::Heavy,
    metrics: Metrics,
    /// `None`: nobody wants to know who did what.
    audit: Option<Arc<Auditing>>,
    /// `None`: [`inflight::InFlight`] limits requests.
    flow: Option<Flow>,
    closing: closing::Closing,
    /// `None`: the Service `kubernetes` does not lead here.
    advertiser: Option<Arc<Advertiser>>,
    /// Components of the control plane in this process.
    here: components::Here,
}

impl AsRef<Registry> for Inner {
    fn as_ref(&self) -> &Registry {
        &self.registry
    }
}

/// The answer to come.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl ApiServer {
    /// Starts building a server over a store.
    pub fn builder(store: Arc<dyn kube_store::Store>) -> Builder {
        Builder::new(store)
    }

    /// The service for a caller in this process who is this user. Sessions (exec, attach, port-forward) work through it as they do over a
    /// socket.
    pub fn as_user(&self, user: User) -> AsUser {
        AsUser { server: self.clone(), user }
    }
}

impl<B> Service<Request<B>> for ApiServer
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: std::fmt::Display,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> ResponseFuture {
        Arc::clone(&self.0).answered(boxed(request))
    }
}

/// An [`ApiServer`] used by one user of the same process.
#[derive(Debug, Clone)]
pub struct AsUser {
    server: ApiServer,
    user: User,
}

impl<B> Service<Request<B>> for AsUser
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: std::fmt::Display,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> ResponseFuture {
        let request = boxed(request);
        if pipe::is_needed(&request) { pipe::through(self.clone(), request) } else { self.answered(request) }
    }
}

impl AsUser {
    fn answered(&self, mut request: Request<call::Incoming>) -> ResponseFuture {
        request.extensions_mut().insert(InProcess(self.user.clone()));
        Arc::clone(&self.server.0).answered(request)
    }
}

fn boxed<B>(request: Request<B>) -> Request<call::Incoming>
where
    B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Send + 'static,
{
    request.map(|body| body.map_err(|error| error.to_string()).boxed_unsync())
}
