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
use crate::net::node::NodeError;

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

/// A document could not be fetched. The message appears in the `Available` condition of an `APIService`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("context deadline exceeded")]
    Timeout,
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    InvalidIdentity(Box<kube_api_schema::error::Error>),
    #[error(transparent)]
    Proxy(#[from] NodeError),
    /// The response body broke off or is too large.
    #[error(transparent)]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("bad status from {path}: {}", .status.as_u16())]
    Status { path: String, status: StatusCode },
    #[error("{path}: {error}")]
    Json { path: String, error: serde_json::Error },
}

impl ApiBackend {
    /// Whether both values refer to the same remote server. In-process services never match, because they are
    /// replaced as a whole.
    pub(crate) fn is_same_server(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Remote(a), Self::Remote(b)) if Arc::ptr_eq(a, b))
    }

    /// Fetches a document that every healthy backend serves, and retries in parallel if a remote backend fails.
    pub(crate) async fn fetch_required_document(&self, path: &str) -> Result<Value, FetchError> {
        let first_attempt = self.fetch_document(path).await;
        if first_attempt.is_ok() || matches!(self, Self::InProcess(_)) {
            return first_attempt;
        }

        let retries = (0..PARALLEL_RETRIES).map(|_| Box::pin(self.fetch_document(path)));
        let (document, _unfinished) = select_ok(retries).await?;
        Ok(document)
    }

    /// Fetches a JSON discovery or OpenAPI document from the backend.
    pub(crate) async fn fetch_document(&self, path: &str) -> Result<Value, FetchError> {
        self.fetch_document_as(path, "application/json").await
    }

    /// Fetches a document in the JSON media type `accept`.
    pub(crate) async fn fetch_document_as(&self, path: &str, accept: &str) -> Result<Value, FetchError> {
        let result = tokio::time::timeout(FETCH_TIMEOUT, self.fetch_body(path, accept)).await;
        let (status, body) = result.map_err(|_elapsed| FetchError::Timeout)??;
        if !status.is_success() {
            return Err(FetchError::Status { path: path.to_owned(), status });
        }
        serde_json::from_slice(&body).map_err(|error| FetchError::Json { path: path.to_owned(), error })
    }

    async fn fetch_body(&self, path: &str, accept: &str) -> Result<(StatusCode, Bytes), FetchError> {
        let request = Request::get(path).header(ACCEPT, accept);
        let user = aggregator_user();
        match self {
            Self::InProcess(service) => {
                let request =
                    request.extension(InProcessUser(user.clone())).extension(user).body(Body::empty())?;
                let Ok(response) = service.clone().oneshot(request).await;
                collect_body(response).await
            }
            Self::Remote(remote) => {
                let empty_body = Empty::new().map_err(|never| match never {}).boxed_unsync();
                let request = request.body(empty_body)?;
                let identity =
                    identity::headers(&user).map_err(|error| FetchError::InvalidIdentity(Box::new(error)))?;
                let response = remote.proxy(identity, None, request).await?;
                collect_body(response).await
            }
        }
    }
}

/// Returns the user that the aggregator makes its own requests as.
fn aggregator_user() -> User {
    User::new("system:kube-aggregator", ["system:masters"])
}

async fn collect_body<B>(response: Response<B>) -> Result<(StatusCode, Bytes), FetchError>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_DOCUMENT_BYTES).collect().await;
    Ok((status, body.map_err(FetchError::Body)?.to_bytes()))
}
