use std::convert::Infallible;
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
use crate::accept::Shape;
use crate::held::Held;
use crate::objects::{self, Measured};
use crate::route::{GROUP, Kind, Route, Wanted};
use crate::source::{self, Object};
use crate::{discovery, openapi, text};

/// The response body.
pub type Body = Full<Bytes>;

type Answer = Result<Value, Box<Status>>;

/// Serves the resource metrics API under `/apis/metrics.k8s.io`; see [the crate's documentation](crate). Clones share
/// the metrics.
#[derive(Clone)]
pub struct MetricsServer(Arc<Shared>);

struct Shared {
    config: Config,
    /// There while it runs: the API server that it asks may be built around this very service.
    client: RwLock<Option<Client>>,
    held: RwLock<Held>,
}

/// Lets go of the client at its end, and with it of an API server that has this service.
struct Running<'a>(&'a Shared);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.client.write().take();
    }
}

impl std::fmt::Debug for MetricsServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsServer").field("config", &self.0.config).finish_non_exhaustive()
    }
}

impl MetricsServer {
    /// Creates a server without metrics: until [`run`](Self::run) is called, requests for node and pod metrics get 503.
    pub fn new(config: Config) -> Self {
        Self(Arc::new(Shared { config, client: RwLock::default(), held: RwLock::default() }))
    }

    /// Scrapes the kubelets until `shutdown`, then discards the metrics. The service also uses `client`, an API server
    /// client, to handle requests.
    pub fn run(self, client: Client, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        // An async function's code belongs to whoever polls it: boxed here, it is compiled in this crate, once.
        Box::pin(async move {
            *self.0.client.write() = Some(client.clone());
            let _running = Running(&self.0);
            shutdown.run_until_cancelled(self.collect(&client)).await;
        })
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.config
    }

    pub(crate) fn held(&self) -> &RwLock<Held> {
        &self.0.held
    }

    async fn answer(self, parts: Parts) -> Response<Body> {
        let (code, value) = match self.value(&parts).await {
            Ok(value) => (StatusCode::OK, value),
            Err(status) => failure(&status),
        };
        let mut response = Response::new(Full::from(value.to_string()));
        *response.status_mut() = code;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }

    async fn value(&self, parts: &Parts) -> Answer {
        let unknown = || refusal(404, "NotFound", "the server could not find the requested resource");
        let route = Route::parse(parts.uri.path()).ok_or_else(unknown)?;
        if parts.method != Method::GET {
            let message = "the server does not allow this method on the requested resource";
            return Err(refusal(405, "MethodNotAllowed", message));
        }
        let shape = Shape::of(&parts.headers).ok_or_else(|| {
            let message = "only the following media types are accepted: application/json";
            refusal(406, "NotAcceptable", message)
        })?;
        match route {
            Route::Groups if shape == Shape::Discovery => Ok(discovery::aggregated()),
            Route::Groups => Ok(discovery::groups()),
            Route::Group => Ok(discovery::one_group()),
            Route::Resources => Ok(discovery::resources()),
            Route::OpenApi => Ok(openapi::v2()),
            Route::OpenApiIndex => Ok(openapi::index()),
            Route::OpenApi3 => Ok(openapi::v3()),
            Route::Objects(wanted) => {
                self.objects(&wanted, shape, parts.uri.query().unwrap_or_default()).await
            }
        }
    }

    async fn objects(&self, wanted: &Wanted<'_>, shape: Shape, query: &str) -> Answer {
        let (kind, of) = match wanted.kind {
            Kind::Node => (Kind::Node, "nodemetrics"),
            Kind::Pod => (Kind::Pod, "podmetrics"),
        };
        if source::parameter(query, "watch").parse::<bool>().unwrap_or(false) {
            let message = format!("watch is not supported on resources of kind \"{of}.{GROUP}\"");
            return Err(refusal(405, "MethodNotAllowed", &message));
        }
        let client = self.0.client.read().clone();
        let client =
            client.ok_or_else(|| refusal(503, "ServiceUnavailable", "node metrics are not available yet"))?;
        let found = source::find(&client, wanted, query).await.map_err(cause)?;
        let measured: Vec<Measured> =
            found.into_iter().filter_map(|object| self.measured(kind, object)).collect();
        let include = source::parameter(query, "includeObject");
        let Some(name) = wanted.name else {
            return Ok(match shape {
                Shape::Table => objects::table(&measured, include),
                Shape::Metadata => objects::list_metadata(&measured),
                _ => objects::list(kind, &measured),
            });
        };
        let Some(one) = measured.first() else {
            let name = wanted.namespace.map_or(name.to_owned(), |namespace| format!("{namespace}/{name}"));
            return Err(refusal(404, "NotFound", &format!("{of}.{GROUP} {name:?} not found")));
        };
        Ok(match shape {
            Shape::Table => objects::table(&measured, include),
            Shape::Metadata => objects::one_metadata(one),
            _ => objects::one(one),
        })
    }

    /// What is known of a node or pod; nothing of one that does not run.
    fn measured(&self, kind: Kind, object: Object) -> Option<Measured> {
        let held = self.0.held.read();
        let usage = match kind {
            Kind::Node => vec![(None, held.node(&object.metadata.name)?)],
            Kind::Pod => {
                let name: text::Name = (object.metadata.namespace.clone()?, object.metadata.name.clone());
                let is_running = object.status.phase == "Running";
                let containers = held.pod(&object.spec.node_name, &name).filter(|_| is_running)?;
                containers.into_iter().map(|(name, usage)| (Some(name.to_owned()), usage)).collect()
            }
        };
        drop(held);
        Some(Measured { kind, object, usage })
    }
}

fn refusal(code: u16, reason: &str, message: &str) -> Box<Status> {
    Status::failure(message, reason).with_code(code).boxed()
}

/// The API server's own words, where it gave any.
fn cause(error: kube::Error) -> Box<Status> {
    match error {
        kube::Error::Api(status) => status,
        other => refusal(503, "ServiceUnavailable", &format!("API server request failed: {other}")),
    }
}

fn failure(status: &Status) -> (StatusCode, Value) {
    let code =
        StatusCode::from_u16(status.code).ok().filter(|code| !code.is_success() && !code.is_informational());
    let mut value = serde_json::to_value(status).unwrap_or_default();
    (value["kind"], value["apiVersion"]) = ("Status".into(), "v1".into());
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
        // Nothing that is asked here has a body.
        let (server, parts) = (self.clone(), request.into_parts().0);
        Box::pin(async move { Ok(server.answer(parts).await) })
    }
}
