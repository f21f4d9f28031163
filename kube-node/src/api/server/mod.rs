//! The kubelet's HTTP API, which the API server uses for logs, exec and port forwarding. It is a tower
//! service on top of a [`Runtime`].
//!
//! | path | description |
//! |---|---|
//! | `/healthz` | returns `ok`; needs no credentials, but a bearer token, if sent, must be authorized for `healthz` or `proxy` |
//! | `/containerLogs/NAMESPACE/POD/CONTAINER` | streams a container's log; takes `follow`, `previous`, `sinceSeconds`, `sinceTime`, `tailLines`, `limitBytes` and `timestamps` |
//! | `/exec/NAMESPACE/POD/CONTAINER` | runs a command, over SPDY or a WebSocket |
//! | `/attach/NAMESPACE/POD/CONTAINER` | attaches to the main process's streams, over SPDY or a WebSocket |
//! | `/portForward/NAMESPACE/POD` | forwards ports on the pod's loopback interface, over SPDY or a WebSocket |
//! | `/checkpoint/NAMESPACE/POD/CONTAINER` | on POST, has the runtime write a checkpoint to `checkpoints` in [`Config::root_dir`]; takes `timeout` in seconds |
//! | `/stats/summary` | resource usage of the node, pods, containers and volumes; only CPU and memory with `only_cpu_and_memory=true` |
//! | `/metrics/resource` | CPU and memory usage of the node, pods and containers as Prometheus metrics, used for autoscaling |
//! | `/metrics/cadvisor`, `/metrics`, `/metrics/probes` | container, kubelet and probe metrics for monitoring |
//! | `/pods`, `/runningpods`, `/configz` | the kubelet's and the runtime's pods as a `PodList`, and the configuration as a `KubeletConfiguration` |
//! | `/logs/` | the files in [`Config::system_log_dir`]; symlinks that lead outside it are not followed |
//! | `/logs/?query=SERVICE` | with [`Config::system_log_query`], a service's journal or log file; takes `sinceTime`, `untilTime`, `tailLines`, `boot` and `pattern` |
//!
//! # Authentication and authorization
//! The caller terminates TLS and inserts a [`Peer`] request extension for each client whose certificate it
//! has verified. [`AllowedClients`] users and groups have full access. With [`Config::webhook_auth`], other clients
//! and bearer tokens are checked by the API server with a TokenReview (cached for 2 min) and a
//! SubjectAccessReview (cached for 5 min); denials are cached for 30 s. All remaining requests get 401
//! or 403. There is no anonymous access and no unencrypted read-only port.
//!
//! | path | verb | subresource of `nodes` |
//! |---|---|---|
//! | `/metrics…`, `/stats/…`, `/logs/…` | `get` | `metrics`, `stats`, `log` |
//! | `/pods`, `/runningpods`, `/configz` | `get` | `pods`, `configz`, or `proxy` |
//! | `/statusz`, `/flagz` | `get` | `statusz`, `configz` |
//! | `/checkpoint/…` | `create` | `checkpoint` |
//! | `/containerLogs/…` | `get` | `proxy` |
//! | `/exec/…`, `/attach/…`, `/portForward/…` | `create`, also for a WebSocket's GET | `proxy` |
//!
//! # Metrics
//! CPU time and memory are sampled on request, and `usageNanoCores` is averaged over at least 10 s. Disk
//! usage of volumes and logs is measured at most once a minute. Page faults, network counters and memory
//! usage including page cache are reported only for pods whose cgroups are on this machine. The usage of any
//! other pod is the sum of its containers.
//!
//! # Upgrades
//! A proxy such as the API server must be able to tell whether its backend connection still speaks HTTP, or
//! one client's next request could be mistaken for another's. A connection is therefore upgraded only if all
//! of these hold:
//! - the client is authorized and the target pod or container exists, which is checked first;
//! - `Connection` contains `upgrade`, and `Upgrade` names exactly one protocol: `websocket` (with GET,
//!   version 13 and a key) or `SPDY/3.1`;
//! - the request has no body;
//! - the client offers a subprotocol that the endpoint supports. For exec and attach, that is any Kubernetes
//!   channel protocol over a WebSocket, or `v4.channel.k8s.io` over SPDY. For port forwarding, it is
//!   `portforward.k8s.io` over SPDY, `SPDY/3.1+portforward.k8s.io` over a WebSocket that tunnels it, or a v4
//!   channel protocol over a WebSocket with `port` parameters. The first supported offer wins. A WebSocket
//!   that offers none gets binary channels.
//!
//! Any other response to an upgrade request closes the connection, so data that follows the request is never
//! parsed. A WebSocket message above 32 MiB ends its session, as upstream.

mod attach;
mod auth;
mod channel;
mod checkpoint;
mod configz;
mod exec;
mod find;
mod forward;
mod guard;
pub(crate) mod host_pages;
mod introspection;
mod log_instance;
mod logs;
mod node_metrics;
mod route;
mod stats;
mod stream_limits;
mod streaming;
mod system_logs;
mod trace;
mod trash;
mod upgrade;
mod volumes;

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONNECTION, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use kube_shared_telemetry::trace::Tracer;
use tower::Service;

use crate::{
    Clock, Error,
    api::stats::StatsCollector,
    config::Config,
    seam::Runtime,
    state::{metrics::KubeletMetrics, pod_table::PodTable},
    storage::volumes::{LocalVolumes, StoragePlugins},
};
use host_pages::HostPages;
use route::KubeletRoute;
use stream_limits::StreamLimits;
pub(crate) use streaming::{PendingStreamingSession, StreamingServer};

/// The body of a kubelet API response.
pub(crate) type Body = UnsyncBoxBody<Bytes, Infallible>;

/// A request extension with the identity from a client's verified certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The user name, from the certificate's common name.
    pub user: String,
    /// The groups, from the certificate's organizations.
    pub groups: Vec<String>,
}

/// The users and groups that have full access to the kubelet API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedClients {
    /// The allowed users. Default: `kube-apiserver-kubelet-client`.
    pub users: Vec<String>,
    /// The allowed groups. Default: `system:masters`.
    pub groups: Vec<String>,
}

impl Default for AllowedClients {
    fn default() -> Self {
        Self { users: vec!["kube-apiserver-kubelet-client".into()], groups: vec!["system:masters".into()] }
    }
}

impl AllowedClients {
    fn allows(&self, peer: &Peer) -> bool {
        self.users.contains(&peer.user) || peer.groups.iter().any(|group| self.groups.contains(group))
    }
}

/// The kubelet's HTTP API as a tower service. Clones share their state.
#[derive(Clone)]
pub struct KubeletServer {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    allowed: Arc<AllowedClients>,
    kubelet: Option<Arc<KubeletState>>,
    stats: Arc<StatsCollector>,
    host_pages: HostPages,
    tracer: Tracer,
}

/// The pods, configuration, metrics, delegated auth and local volumes that the server has only when it
/// belongs to a running kubelet.
struct KubeletState {
    pods: PodTable,
    config: Arc<Config>,
    metrics: KubeletMetrics,
    reviewer: Option<auth::DelegatingAuth>,
    local: Option<LocalVolumes>,
    streams: StreamLimits,
}

impl std::fmt::Debug for KubeletServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KubeletServer").field("allowed", &self.allowed).finish_non_exhaustive()
    }
}

impl KubeletServer {
    /// Creates a server for the containers of `runtime`, accessible to the `allowed` clients. It has no
    /// information about containers that have not been created yet, whereas
    /// [`Kubelet::server`](crate::Kubelet::server) reports why they are waiting.
    pub fn new(runtime: Arc<dyn Runtime>, clock: Clock, allowed: AllowedClients) -> Self {
        let stats = Arc::new(StatsCollector::new(Arc::clone(&runtime), clock));
        Self {
            runtime,
            clock,
            allowed: Arc::new(allowed),
            kubelet: None,
            stats,
            host_pages: HostPages::default(),
            tracer: Tracer::default(),
        }
    }

    pub(crate) fn with_tracer(self, tracer: Tracer) -> Self {
        Self { tracer, ..self }
    }

    /// Gives the server access to the kubelet's pods, configuration and metrics.
    pub(crate) fn with_kubelet(
        self,
        pods: PodTable,
        config: Arc<Config>,
        metrics: KubeletMetrics,
        client: &kube::Client,
        plugins: StoragePlugins,
        local: Option<LocalVolumes>,
    ) -> Self {
        let collector = StatsCollector::new(Arc::clone(&self.runtime), self.clock)
            .with_kubelet(Arc::clone(&config), pods.clone())
            .with_plugins(plugins);
        let stats = Arc::new(collector);
        let reviewer = if config.webhook_auth {
            Some(auth::DelegatingAuth::new(client.clone(), config.node_name.clone()))
        } else {
            None
        };
        let streams = StreamLimits::new(&config);

        Self {
            kubelet: Some(Arc::new(KubeletState { pods, config, metrics, reviewer, local, streams })),
            stats,
            ..self
        }
    }

    /// Boxes the request future in a non-generic function, so that it is compiled once here instead of in
    /// every crate that polls it.
    fn handle_boxed(self, parts: Parts) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        Box::pin(async move {
            let wants_upgrade = upgrade::is_requested(&parts.headers);
            let mut response = self.handle(parts).await;
            if wants_upgrade && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response)
        })
    }

    async fn handle(self, parts: Parts) -> Response<Body> {
        let route = match KubeletRoute::parse(&parts.method, &parts.uri) {
            Ok(KubeletRoute::Health) if !self.needs_token_review(&parts) => {
                return text(StatusCode::OK, "ok");
            }
            Ok(route) => route,
            Err(status) => return text(status, status.canonical_reason().unwrap_or_default()),
        };
        if let Some(denial) = self.check_access(&parts, route.access()).await {
            return denial;
        }
        let span = trace::start(&self.tracer, &parts);
        let response = span.clone().instrument(self.dispatch(route, parts)).await;
        span.record_http_status(response.status());
        response
    }

    async fn dispatch(self, route: KubeletRoute, parts: Parts) -> Response<Body> {
        let kubelet = self.kubelet.as_deref();
        let permit = match kubelet.map(|kubelet| kubelet.streams.try_acquire(&route)).transpose() {
            Ok(permit) => permit.unwrap_or_default(),
            Err(error) => return text(StatusCode::TOO_MANY_REQUESTS, &error.to_string()),
        };

        let result = match route {
            KubeletRoute::Health => return text(StatusCode::OK, "ok"),
            KubeletRoute::MachineHealth => return self.host_pages.health(),
            KubeletRoute::ZPage(page) => return self.zpage(page, &parts.headers),
            KubeletRoute::Logs(target, parameters) => {
                logs::handle(&*self.runtime, &target, kubelet, &parameters, self.clock.now(), permit).await
            }
            KubeletRoute::Exec(target, request) => {
                let pod = kubelet.and_then(|kubelet| kubelet.pods.find(&target.namespace, &target.pod));
                exec::handle(&*self.runtime, &target, pod, request, parts, permit).await
            }
            KubeletRoute::Stats(page) => self.stats_page(page, &parts.headers).await,
            KubeletRoute::Pods => {
                let Some(kubelet) = kubelet else { return not_found() };
                Ok(json(&introspection::pods(&kubelet.pods)))
            }
            KubeletRoute::RunningPods => {
                introspection::running_pods(&*self.runtime).await.map(|pods| json(&pods))
            }
            KubeletRoute::Configz => {
                let Some(kubelet) = kubelet else { return not_found() };
                Ok(json(&configz::configz(&kubelet.config)))
            }
            KubeletRoute::SystemLogs(path, parameters) => {
                let Some(kubelet) = kubelet else { return not_found() };
                system_logs::handle(&kubelet.config, &path, &parameters).await
            }
            KubeletRoute::Checkpoint(target, parameters) => {
                let Some(kubelet) = kubelet else { return not_found() };
                checkpoint::handle(&self, &kubelet.config.root_dir, &target, &parameters).await
            }
            KubeletRoute::Volume(name, request) => {
                let Some(KubeletState { local: Some(local), .. }) = kubelet else { return not_found() };
                volumes::handle(local, name, request, self.clock.now()).await
            }
            KubeletRoute::Trash(request) => {
                let Some(KubeletState { local: Some(local), .. }) = kubelet else { return not_found() };
                trash::handle(local, request).await
            }
            KubeletRoute::PortForward(target, parameters) => {
                forward::handle(self.runtime, &target, &parameters, parts, permit).await
            }
        };
        result.unwrap_or_else(|error| text(error_status_code(&error), &error.to_string()))
    }
}

impl<B: Send + 'static> Service<Request<B>> for KubeletServer {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        self.clone().handle_boxed(request.into_parts().0)
    }
}

fn error_status_code(error: &Error) -> StatusCode {
    match error {
        Error::NotFound { .. } => StatusCode::NOT_FOUND,
        Error::Invalid(_) => StatusCode::BAD_REQUEST,
        Error::Conflict(_) => StatusCode::CONFLICT,
        Error::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn not_found() -> Response<Body> {
    text(StatusCode::NOT_FOUND, "Not Found")
}

fn json(value: &serde_json::Value) -> Response<Body> {
    let mut response = text(StatusCode::OK, &value.to_string());
    response.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn text(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Full::from(text.to_owned()).boxed_unsync());
    *response.status_mut() = status;
    response
}
