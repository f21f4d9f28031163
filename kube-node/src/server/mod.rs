//! The kubelet's HTTP interface, which the API server uses for logs, exec and port forwarding: a tower service over a [`Runtime`].
//!
//! | path | what it does |
//! |---|---|
//! | `/healthz` | says `ok`; needs no credentials, but a bearer token is checked for `healthz` or `proxy` |
//! | `/containerLogs/NAMESPACE/POD/CONTAINER` | streams a log ([`crate::log::Query`]) |
//! | `/exec/NAMESPACE/POD/CONTAINER` | runs a command, over SPDY or a WebSocket |
//! | `/attach/NAMESPACE/POD/CONTAINER` | joins the main process's streams, over SPDY or a WebSocket |
//! | `/portForward/NAMESPACE/POD` | connects to ports of the pod's loopback, over SPDY or a WebSocket |
//! | `/stats/summary` | what the node, its pods, their containers and volumes use; with `only_cpu_and_memory=true` no more than that |
//! | `/metrics/resource` | CPU and memory of the same as metrics, which autoscaling goes by |
//! | `/metrics/cadvisor`, `/metrics`, `/metrics/probes` | more of containers, of the kubelet and of probes, for monitoring |
//! | `/pods`, `/runningpods`, `/configz` | the node's pods and the runtime's as a `PodList`, and its settings as a `KubeletConfiguration` |
//! | `/logs/` | the files of [`Config::system_log_dir`]; links that lead out of it are not followed |
//!
//! # Authentication and authorization
//! The caller terminates TLS and puts a [`Peer`] among a request's extensions for a client whose certificate it has verified. Those that are
//! [`Allowed`] may do everything. With [`Config::webhook_auth`] the API server decides about the others, and about bearer tokens: a TokenReview, kept
//! for 2 min, and a SubjectAccessReview, kept for 5 min (refusals for 30 s). Everybody else gets 401 or 403. There is no anonymous access and no
//! unencrypted read-only port.
//!
//! | path | verb | subresource of `nodes` |
//! |---|---|---|
//! | `/metrics…`, `/stats/…`, `/logs/…` | `get` | `metrics`, `stats`, `log` |
//! | `/pods`, `/runningpods`, `/configz` | `get` | `pods`, `configz`, or `proxy` |
//! | `/containerLogs/…` | `get` | `proxy` |
//! | `/exec/…`, `/attach/…`, `/portForward/…` | `create`, also for a WebSocket's GET | `proxy` |
//!
//! # Metrics
//! CPU time and memory are those of the moment; `usageNanoCores` is a mean of 10 s or more. Files of volumes and logs are counted once a minute
//! at most. Page faults, network and memory with all page cache are told of pods whose cgroups are on this machine; any other
//! pod uses what its containers do.
//!
//! # Upgrades
//! Whoever passes a request on, as the API server does, must be able to tell whether the connection behind it still speaks HTTP, or
//! somebody's next request would be taken for another's. So an upgrade happens only when all of this holds:
//! - the client may use the interface, and what it wants exists: permissions and names come first;
//! - `Connection` names `upgrade`, and `Upgrade` one protocol: `websocket`, by GET, of version 13 and with a key, or `SPDY/3.1`;
//! - the request has no body;
//! - the client offers a subprotocol that is spoken at that path: one of Kubernetes' channels over a WebSocket, or `v4.channel.k8s.io` over SPDY, for commands;
//!   `portforward.k8s.io` over SPDY, or `v4.channel.k8s.io` over a WebSocket with `port` parameters, for ports. The first one offered wins.
//!
//! Any other answer to a request that asked for an upgrade closes the connection: what follows on it is never looked at.

mod about;
mod attach;
mod auth;
mod channel;
mod choice;
mod exec;
mod find;
mod forward;
mod guard;
mod logs;
mod route;
mod stats;
mod streaming;
mod system_logs;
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
use tower::Service;

use crate::agent::PodTable;
use crate::config::Config;
use crate::metrics::Metrics;
use crate::seam::Runtime;
use crate::stats::Collector;
use crate::volumes::{LocalVolumes, Plugins};
use crate::{Clock, Error};
use route::Route;
pub(crate) use streaming::{Prepared, StreamingServer};

/// The body of an answer.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Who a client is, by its verified certificate: a request extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The user: the certificate's common name.
    pub user: String,
    /// The groups: the certificate's organizations.
    pub groups: Vec<String>,
}

/// Who may use the interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowed {
    /// Users. Default: `kube-apiserver-kubelet-client`.
    pub users: Vec<String>,
    /// Groups. Default: `system:masters`.
    pub groups: Vec<String>,
}

impl Default for Allowed {
    fn default() -> Self {
        Self { users: vec!["kube-apiserver-kubelet-client".into()], groups: vec!["system:masters".into()] }
    }
}

impl Allowed {
    fn allows(&self, peer: &Peer) -> bool {
        self.users.contains(&peer.user) || peer.groups.iter().any(|group| self.groups.contains(group))
    }
}

/// The kubelet's HTTP interface. Clones share everything.
#[derive(Clone)]
pub struct KubeletServer {
    runtime: Arc<dyn Runtime>,
    clock: Clock,
    allowed: Arc<Allowed>,
    agent: Option<Arc<OfAgent>>,
    stats: Arc<Collector>,
}

/// What only the server of a kubelet has.
struct OfAgent {
    pods: PodTable,
    config: Arc<Config>,
    metrics: Metrics,
    reviewer: Option<auth::Reviewer>,
    local: Option<LocalVolumes>,
}

impl std::fmt::Debug for KubeletServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KubeletServer").field("allowed", &self.allowed).finish_non_exhaustive()
    }
}

impl KubeletServer {
    /// An interface to the containers of `runtime` for those who are `allowed`. It knows nothing of containers that have not been made;
    /// that of [`Agent::server`](crate::Agent::server) says why they wait.
    pub fn new(runtime: Arc<dyn Runtime>, clock: Clock, allowed: Allowed) -> Self {
        let stats = Arc::new(Collector::new(Arc::clone(&runtime), clock, None));
        Self { runtime, clock, allowed: Arc::new(allowed), agent: None, stats }
    }

    /// Knows the kubelet's pods and settings too.
    pub(crate) fn with_agent(
        self,
        pods: PodTable,
        config: Arc<Config>,
        metrics: Metrics,
        client: &kube::Client,
        (plugins, local): (Plugins, Option<LocalVolumes>),
    ) -> Self {
        let measured = Some((Arc::clone(&config), pods.clone()));
        let stats = Arc::new(Collector::new(Arc::clone(&self.runtime), self.clock, measured).asking(plugins));
        let reviewer =
            config.webhook_auth.then(|| auth::Reviewer::new(client.clone(), config.node_name.clone()));
        Self { agent: Some(Arc::new(OfAgent { pods, config, metrics, reviewer, local })), stats, ..self }
    }

    /// The code of an async function belongs to whoever polls it: boxed in a function without parameters it is compiled here, once.
    fn answered(self, parts: Parts) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        Box::pin(async move {
            let asked = upgrade::is_asked(&parts.headers);
            let mut response = self.answer(parts).await;
            if asked && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response)
        })
    }

    async fn answer(self, parts: Parts) -> Response<Body> {
        let route = match Route::parse(&parts.method, &parts.uri) {
            Ok(Route::Health) if !self.reviews(&parts) => return text(StatusCode::OK, "ok"),
            Ok(route) => route,
            Err(status) => return text(status, status.canonical_reason().unwrap_or_default()),
        };
        if let Some(refusal) = self.refusal(&parts, route.access()).await {
            return refusal;
        }
        let (agent, not_found) = (self.agent.as_deref(), || Ok(text(StatusCode::NOT_FOUND, "Not Found")));
        let answered = match route {
            Route::Health => return text(StatusCode::OK, "ok"),
            Route::Logs(at, parameters) => {
                let pod = agent.map(|agent| agent.pods.find(&at.namespace, &at.pod));
                logs::answer(&*self.runtime, &at, pod, &parameters, self.clock.now()).await
            }
            Route::Exec(at, request) => {
                let pod = agent.and_then(|agent| agent.pods.find(&at.namespace, &at.pod));
                exec::answer(&*self.runtime, &at, pod, request, parts).await
            }
            Route::Stats(page) => {
                let metrics = agent.map(|agent| agent.metrics.clone()).unwrap_or_default();
                stats::answer(page, &self.stats, &*self.runtime, &metrics).await
            }
            Route::Pods => agent.map_or_else(not_found, |agent| Ok(json(&about::pods(&agent.pods)))),
            Route::RunningPods => about::running_pods(&*self.runtime).await.map(|pods| json(&pods)),
            Route::Configz => agent.map_or_else(not_found, |agent| Ok(json(&about::configz(&agent.config)))),
            Route::SystemLogs(path) => match agent.and_then(|agent| agent.config.system_log_dir.as_ref()) {
                Some(folder) => system_logs::answer(folder, &path).await,
                None => not_found(),
            },
            Route::Volume(name, create) => match agent.and_then(|agent| agent.local.as_ref()) {
                Some(local) => volumes::answer(local, name, create).await,
                None => not_found(),
            },
            Route::Forward(at, parameters) => forward::answer(self.runtime, &at, &parameters, parts).await,
        };
        answered.unwrap_or_else(|error| text(status_of(&error), &error.to_string()))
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
        self.clone().answered(request.into_parts().0)
    }
}

fn status_of(error: &Error) -> StatusCode {
    match error {
        Error::NotFound { .. } => StatusCode::NOT_FOUND,
        Error::Invalid(_) => StatusCode::BAD_REQUEST,
        Error::Conflict(_) => StatusCode::CONFLICT,
        Error::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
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
