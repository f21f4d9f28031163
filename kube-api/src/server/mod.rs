//! The API server as an HTTP service.
//!
//! [`builder`] starts a server. Each request then passes the filters in [`call`], which route it:
//!
//! - [`resource`] serves stored objects. Its handlers in [`read`] and [`mod@write`] parse the options, decode the
//!   body with [`input`], and leave the rest to [`crate::registry`].
//! - [`non_resource`] serves discovery, OpenAPI, [`health`] and [`metrics`].
//! - [`node`] and [`aggregated`] proxy requests to other servers.

mod aggregated;
mod builder;
mod call;
mod compaction;
mod components;
mod connect;
mod egress;
mod health;
mod heavy;
mod identity;
mod inflight;
mod input;
mod kinds;
mod level;
mod metrics;
mod namespace_usage;
mod node;
mod non_resource;
mod pipe;
mod read;
mod request_memory;
mod resource;
mod respond;
mod review;
mod shutdown;
mod unsafe_delete;
mod watch_gzip;
mod websocket;
mod write;
mod zpages;

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use kube_api_http::body::Body;
use kube_api_http::user::{InProcessUser, User};
use kube_shared_telemetry::trace::Tracer;
use kube_shared_telemetry::zpages::ZPages;
use tower::Service;

pub use builder::{Builder, BuilderExt};

use crate::bootstrap::advertise::EndpointAdvertiser;
use crate::bootstrap::identity::IdentityLease;
use crate::extension::peer::PeerProxy;
use crate::net::node::NodeConnector;
use crate::net::node::reverse::NodeTunnels;
use crate::policy::audit::Auditor;
use crate::policy::auth::{Authenticator, Authorizer};
use crate::policy::flow::FlowController;
use crate::registry::Registry;
use crate::server::metrics::ApiServerMetrics;

/// A Kubernetes API server: a [`tower::Service`] over HTTP requests. Cheap to clone. Its background tasks
/// stop when the last clone is dropped.
///
/// Requests are authenticated by a [`crate::net::serve::ClientCertificate`] in their extensions or by a
/// bearer token. In-process callers use [`ApiServer::as_user`].
///
/// # Inside your own HTTP server
/// The service takes any request body of `Bytes` and never fails, so a handler of axum or hyper can return its response. For each
/// request, authenticate the caller and use [`ApiServer::as_user`], which is cheap. Strip the path that you mount the
/// server under. A server over a [`RootedStore`](kube_store::RootedStore) for each tenant keeps tenants apart:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use kube_api::kube_store::{MemoryStore, RootedStore};
/// use kube_api::tower::ServiceExt;
/// use kube_api::{ApiServer, User, http};
///
/// let store = Arc::new(MemoryStore::new());
/// // The root ends with a slash, so that no tenant's is the beginning of another's.
/// let server = ApiServer::builder(Arc::new(RootedStore::new(store, "/tenants/acme/"))).build().await?;
///
/// let request = http::Request::get("/apis").body(String::new())?;
/// let Ok(response) = server.as_user(User::new("ann", ["developers"])).oneshot(request).await;
/// assert_eq!(response.status(), 200);
/// # Ok(())
/// # }
/// ```
///
/// # Lists and watches
/// The items of a built-in kind's list have no `kind` or `apiVersion`, as upstream's.
///
/// A list response is assembled as it is read, so a client that does not read costs little.
///
/// A watch can start from a recent revision: see [`Config::watch_ring_bytes`](crate::Config::watch_ring_bytes). Watches
/// survive a lost connection to the store and can resume after a restart, unless the store has compacted their
/// revision meanwhile or is restored from a backup. A compressed watch list has only its initial events compressed.
///
/// A watcher whose unread changes no longer fit into [`Config::memory_bytes`](crate::Config::memory_bytes) gets 410.
///
/// When a hundred or more watchers receive the same events, events in close succession are batched, so that
/// writers keep their share of the CPU. The delay is 20 µs for each watcher that a thread has to serve,
/// four times that while events keep coming, and 800 ms at most.
#[derive(Debug, Clone)]
pub struct ApiServer(Arc<ApiServerState>);

/// The state that all clones of an [`ApiServer`] and their requests share.
#[derive(Debug)]
struct ApiServerState {
    registry: Arc<Registry>,
    authenticator: Authenticator,
    authorizer: Arc<dyn Authorizer>,
    /// `None` if this server cannot reach kubelets.
    node_connector: Option<Arc<dyn NodeConnector>>,
    /// The connections that nodes have opened so that this server can reach their kubelets.
    node_tunnels: NodeTunnels,
    in_flight: inflight::InFlightLimiter,
    heavy_pool: heavy::CpuHeavyRequestPool,
    memory: request_memory::RequestMemory,
    metrics: ApiServerMetrics,
    /// `None` if audit logging is disabled.
    audit: Option<Arc<Auditor>>,
    /// `None` if APF is disabled, in which case [`inflight::InFlightLimiter`] limits requests.
    flow: Option<FlowController>,
    shutdown: shutdown::ShutdownState,
    /// `None` if this server is not an endpoint of the `kubernetes` Service.
    advertiser: Option<Arc<EndpointAdvertiser>>,
    /// The control plane components that run in this process.
    local_components: components::InProcessComponentChecks,
    /// `None` if requests are not forwarded to peer API servers.
    peers: Option<Arc<PeerProxy>>,
    zpages: ZPages,
    identity_lease: Option<Arc<IdentityLease>>,
    tracer: Tracer,
}

impl AsRef<Registry> for ApiServerState {
    fn as_ref(&self) -> &Registry {
        &self.registry
    }
}

/// The future that resolves to the server's response.
type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl ApiServer {
    /// Starts building a server over a store.
    pub fn builder(store: Arc<dyn kube_store::Store>) -> Builder {
        Builder::new(store)
    }

    /// Returns a service that handles requests as those of `user`, whom the caller has authenticated. They are
    /// authorized, audited and limited like those from the network. Exec, attach and port-forward work through it as
    /// they do over a socket.
    ///
    /// The groups are trusted too: `system:masters` may do everything, so do not let users choose theirs.
    pub fn as_user(&self, user: User) -> AsUser {
        AsUser { server: self.clone(), user, is_component: false }
    }

    /// Like [`ApiServer::as_user`], for the cluster's own scheduler, controllers and kubelets in this process. Their
    /// requests are authorized, but bypass priority and fairness, the limits on requests in flight and those on a
    /// client's uploads and streams, so that they keep working under overload. Never pass your users' requests to it.
    pub fn as_component(&self, user: User) -> AsUser {
        AsUser { server: self.clone(), user, is_component: true }
    }

    /// Resolves if a background task that the server needs has panicked. The server then works from stale state and
    /// fails `/livez`, so the caller should restart it. The future does not keep the server alive.
    pub fn failure(&self) -> impl Future<Output = kube_api_schema::error::Error> + Send + use<> {
        self.0.registry.tasks.failure()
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
        Arc::clone(&self.0).handle_request(box_body(request))
    }
}

/// An [`ApiServer`] handle that sends in-process requests as a fixed user.
#[derive(Debug, Clone)]
pub struct AsUser {
    server: ApiServer,
    user: User,
    is_component: bool,
}

/// The request extension that marks a request of [`ApiServer::as_component`].
#[derive(Debug, Clone, Copy)]
struct InProcessComponent;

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
        let request = box_body(request);
        if pipe::is_needed(&request) {
            pipe::call_over_duplex(self.clone(), request)
        } else {
            self.handle_request(request)
        }
    }
}

impl AsUser {
    fn handle_request(&self, mut request: Request<call::RequestBody>) -> ResponseFuture {
        request.extensions_mut().insert(InProcessUser(self.user.clone()));
        if self.is_component {
            request.extensions_mut().insert(InProcessComponent);
        } else {
            // An aggregated API may pass a component's request on as another user's.
            request.extensions_mut().remove::<InProcessComponent>();
        }
        Arc::clone(&self.server.0).handle_request(request)
    }
}

fn box_body<B>(request: Request<B>) -> Request<call::RequestBody>
where
    B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Send + 'static,
{
    request.map(|body| body.map_err(|error| error.to_string()).boxed_unsync())
}
