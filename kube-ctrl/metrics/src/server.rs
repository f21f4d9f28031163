//! The HTTP service that answers requests from the stored samples.

use std::convert::Infallible;
use std::mem::DropGuard;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use kube::Client;
use kube::core::Status;
use parking_lot::RwLock;
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use tower::Service;

use crate::Config;
use crate::accept::ResponseFormat;
use crate::objects::{self, ContainerUsage, IncludeObject, ObjectUsage, Usage};
use crate::route::{BETA_VERSIONS, GROUP, MetricsApiRoute, MetricsKind, MetricsTarget, VERSIONS};
use crate::source::{self, NodeOrPod};
use crate::store::MetricsStore;
use crate::{discovery, openapi, text};

/// The HTTP response body of a [`MetricsServer`].
pub type Body = Full<Bytes>;

type JsonResponseResult = Result<Value, Box<Status>>;

/// Serves the resource metrics API under `/apis/metrics.k8s.io`; see [the crate's documentation](crate). Clones share
/// the metrics.
#[derive(Clone)]
pub struct MetricsServer(Arc<MetricsServerState>);

struct MetricsServerState {
    config: Config,
    /// The API client, set only while the server runs, since the API server behind it may itself be built
    /// around this service.
    client: RwLock<Option<Client>>,
    store: RwLock<MetricsStore>,
}

impl std::fmt::Debug for MetricsServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsServer").field("config", &self.0.config).finish_non_exhaustive()
    }
}

impl MetricsServer {
    /// Creates a server without metrics: until [`run`](Self::run) is called, requests for node and pod metrics get 503.
    pub fn new(config: Config) -> Self {
        Self(Arc::new(MetricsServerState { config, client: RwLock::default(), store: RwLock::default() }))
    }

    /// Scrapes the kubelets until `shutdown`, then discards the metrics. The service also uses `client`, an API server
    /// client, to handle requests.
    pub fn run(self, client: Client, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        // An async function is compiled in every crate that polls it. Boxing compiles it once, in this crate.
        Box::pin(async move {
            *self.0.client.write() = Some(client.clone());
            // Clearing the client breaks the reference cycle with an API server that embeds this service.
            let _clear_client = DropGuard::new(&self.0.client, |client| *client.write() = None);
            shutdown.run_until_cancelled(self.collect(&client)).await;
        })
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.config
    }

    pub(crate) fn store(&self) -> &RwLock<MetricsStore> {
        &self.0.store
    }

    async fn respond(self, parts: Parts) -> Response<Body> {
        let (code, value) = match self.dispatch(&parts).await {
            Ok(value) => (StatusCode::OK, value),
            Err(status) => status_response(&status),
        };
        let mut response = Response::new(Full::from(value.to_string()));
        *response.status_mut() = code;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }

    async fn dispatch(&self, parts: &Parts) -> JsonResponseResult {
        let versions = if self.0.config.serves_v1 { &VERSIONS[..] } else { &BETA_VERSIONS[..] };
        let Some(route) = MetricsApiRoute::parse(parts.uri.path(), versions) else {
            return Err(error_status(404, "NotFound", "the server could not find the requested resource"));
        };
        if parts.method != Method::GET {
            let message = "the server does not allow this method on the requested resource";
            return Err(error_status(405, "MethodNotAllowed", message));
        }
        let Some(format) = ResponseFormat::negotiate(&parts.headers) else {
            let message = "only the following media types are accepted: application/json";
            return Err(error_status(406, "NotAcceptable", message));
        };

        match route {
            MetricsApiRoute::Groups if format == ResponseFormat::Discovery => {
                Ok(discovery::aggregated(versions))
            }
            MetricsApiRoute::Groups => Ok(discovery::group_list(versions)),
            MetricsApiRoute::Group => Ok(discovery::group(versions)),
            MetricsApiRoute::Resources(version) => Ok(discovery::resource_list(version)),
            MetricsApiRoute::OpenApi => Ok(openapi::v2(versions)),
            MetricsApiRoute::OpenApiIndex => Ok(openapi::index(versions)),
            MetricsApiRoute::OpenApi3(version) => Ok(openapi::v3(version)),
            MetricsApiRoute::Objects(target) => {
                self.objects(&target, format, parts.uri.query().unwrap_or_default()).await
            }
        }
    }

    async fn objects(
        &self,
        target: &MetricsTarget<'_>,
        format: ResponseFormat,
        query: &str,
    ) -> JsonResponseResult {
        let kind = target.kind;
        let resource = match kind {
            MetricsKind::Node => "nodemetrics",
            MetricsKind::Pod => "podmetrics",
        };
        if source::parameter(query, "watch").parse::<bool>().unwrap_or(false) {
            let message = format!("watch is not supported on resources of kind \"{resource}.{GROUP}\"");
            return Err(error_status(405, "MethodNotAllowed", &message));
        }
        let Some(client) = self.0.client.read().clone() else {
            return Err(error_status(503, "ServiceUnavailable", "node metrics are not available yet"));
        };

        // The API server evaluates the selectors, and knows the labels that the response needs.
        let found = source::find(&client, target, query).await.map_err(status_from_error)?;
        let measured: Vec<ObjectUsage> =
            found.into_iter().filter_map(|object| self.usage_of(kind, object)).collect();

        let include = IncludeObject::from_parameter(source::parameter(query, "includeObject"));
        let Some(name) = target.name else {
            return Ok(match format {
                ResponseFormat::Table => objects::table(target.version, &measured, include),
                ResponseFormat::Metadata => objects::list_metadata(&measured),
                _ => objects::list(target.version, kind, &measured),
            });
        };
        let Some(one) = measured.first() else {
            let name = target.namespace.map_or(name.to_owned(), |namespace| format!("{namespace}/{name}"));
            return Err(error_status(404, "NotFound", &format!("{resource}.{GROUP} {name:?} not found")));
        };
        Ok(match format {
            ResponseFormat::Table => objects::table(target.version, &measured, include),
            ResponseFormat::Metadata => objects::one_metadata(one),
            _ => objects::one(target.version, one),
        })
    }

    /// Returns the stored usage of a node or pod, or `None` if there is none or the pod is not running.
    fn usage_of(&self, kind: MetricsKind, object: NodeOrPod) -> Option<ObjectUsage> {
        let store = self.0.store.read();
        let usage = match kind {
            MetricsKind::Node => Usage::Node(store.node(&object.metadata.name)?),
            MetricsKind::Pod => {
                if object.status.phase != "Running" {
                    return None;
                }

                // Only the pod's own node is believed.
                let name: text::PodKey = (object.metadata.namespace.clone()?, object.metadata.name.clone());
                let containers = store.pod(&object.spec.node_name, &name)?;
                let containers = containers
                    .into_iter()
                    .map(|(name, usage)| ContainerUsage { name: name.to_owned(), usage });
                Usage::Pod(containers.collect())
            }
        };
        drop(store);
        Some(ObjectUsage { object, usage })
    }
}

fn error_status(code: u16, reason: &str, message: &str) -> Box<Status> {
    Status::failure(message, reason).with_code(code).boxed()
}

/// Converts a client error into a `Status`, passing the API server's own `Status` through.
fn status_from_error(error: kube::Error) -> Box<Status> {
    match error {
        kube::Error::Api(status) => status,
        other => error_status(503, "ServiceUnavailable", &format!("API server request failed: {other}")),
    }
}

/// Returns the HTTP status and body for a failure. A `Status` whose code is not that of a failure becomes a 500.
fn status_response(status: &Status) -> (StatusCode, Value) {
    let code =
        StatusCode::from_u16(status.code).ok().filter(|code| !code.is_success() && !code.is_informational());
    let mut value = serde_json::to_value(status).unwrap_or_default();
    value["kind"] = "Status".into();
    value["apiVersion"] = "v1".into();
    (code.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), value)
}

impl<B> Service<Request<B>> for MetricsServer {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // Drop the request body, since the metrics API has no requests with a body.
        let (parts, _) = request.into_parts();
        let server = self.clone();
        Box::pin(async move { Ok(server.respond(parts).await) })
    }
}
