//! The backend of an aggregated API: an in-process service or an extension API server.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::select_ok;
use http::header::ACCEPT;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use kube_api_http::body::Body;
use kube_api_http::user::{InProcessUser, User};
use serde_json::Value;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use super::identity;
use super::remote::RemoteBackend;

/// An HTTP service that runs in the API server's process.
pub(crate) type InProcessService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The timeout for fetching a discovery or OpenAPI document.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a fetched document, in bytes.
const MAX_DOCUMENT_BYTES: usize = 16 * 1024 * 1024;
/// The number of parallel retries after a failed fetch, since one of a Service's endpoints may be down.
const PARALLEL_RETRIES: usize = 4;

/// The server that handles the requests for an aggregated API.
#[derive(Debug, Clone)]
pub(crate) enum ApiBackend {
    InProcess(InProcessService),
    Remote(Arc<RemoteBackend>),
}

/// Returns the user that the aggregator makes its own requests as.
fn aggregator_user() -> User {
    User::new("system:kube-aggregator", ["system:masters"])
}

impl ApiBackend {
    /// Whether both values refer to the same remote server. In-process services never match, because they are
    /// replaced as a whole.
    pub(crate) fn is_same_server(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Remote(a), Self::Remote(b)) if Arc::ptr_eq(a, b))
    }

    /// Fetches a document that every healthy backend serves, and retries in parallel if a remote backend fails.
    pub(crate) async fn fetch_required_document(&self, path: &str) -> Result<Value, String> {
        match self.fetch_document(path).await {
            Err(_) if matches!(self, Self::Remote(_)) => {
                let retries = (0..PARALLEL_RETRIES).map(|_| Box::pin(self.fetch_document(path)));
                select_ok(retries).await.map(|(document, _)| document)
            }
            result => result,
        }
    }

    /// Fetches a JSON discovery or OpenAPI document from the backend.
    pub(crate) async fn fetch_document(&self, path: &str) -> Result<Value, String> {
        self.fetch_document_as(path, "application/json").await
    }

    /// Fetches a document in the JSON media type `accept`.
    pub(crate) async fn fetch_document_as(&self, path: &str, accept: &str) -> Result<Value, String> {
        let result = tokio::time::timeout(FETCH_TIMEOUT, self.fetch_body(path, accept)).await;
        let (status, body) = result.map_err(|_| "context deadline exceeded".to_owned())??;
        if !status.is_success() {
            return Err(format!("bad status from {path}: {}", status.as_u16()));
        }
        serde_json::from_slice(&body).map_err(|error| format!("{path}: {error}"))
    }

    async fn fetch_body(&self, path: &str, accept: &str) -> Result<(StatusCode, Bytes), String> {
        let request = Request::get(path).header(ACCEPT, accept);
        match self {
            Self::InProcess(service) => {
                let user = aggregator_user();
                let request =
                    request.extension(InProcessUser(user.clone())).extension(user).body(Body::empty());
                let request = request.map_err(|error| error.to_string())?;
                let Ok(response) = service.clone().oneshot(request).await;
                collect_body(response).await
            }
            Self::Remote(remote) => {
                let empty_body = Empty::new().map_err(|never| match never {}).boxed_unsync();
                let request = request.body(empty_body).map_err(|error| error.to_string())?;
                let identity = identity::headers(&aggregator_user()).map_err(|error| error.to_string())?;
                collect_body(remote.proxy(identity, None, request).await.map_err(|error| error.to_string())?)
                    .await
            }
        }
    }
}

async fn collect_body<B>(response: Response<B>) -> Result<(StatusCode, Bytes), String>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_DOCUMENT_BYTES).collect().await;
    Ok((status, body.map_err(|error| error.to_string())?.to_bytes()))
}
