//! Who answers for an aggregated API.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::select_ok;
use http::header::ACCEPT;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use kube_api_storage::body::Body;
use kube_api_storage::user::{InProcess, User};
use serde_json::Value;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use super::identity;
use super::remote::Remote;

/// A service in this process.
pub(crate) type InProcessService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// How long one may take to say something about itself.
const PATIENCE: Duration = Duration::from_secs(5);
/// The largest document that is read, in bytes.
const MAX_DOCUMENT: usize = 16 * 1024 * 1024;
/// How often one is asked at once when the first answer was none: of several endpoints of a Service one may be gone.
const ATTEMPTS: usize = 4;

/// See the module.
#[derive(Debug, Clone)]
pub(crate) enum Backend {
    InProcess(InProcessService),
    Remote(Arc<Remote>),
}

/// Who asks when nobody else does.
fn aggregator() -> User {
    User::new("system:kube-aggregator", ["system:masters"])
}

impl Backend {
    /// Whether both are the same server. Services in this process are replaced as a whole.
    pub(crate) fn is(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Remote(a), Self::Remote(b)) if Arc::ptr_eq(a, b))
    }

    /// A document that it has to have, if anything of it answers.
    pub(crate) async fn certain_document(&self, path: &str) -> Result<Value, String> {
        match self.document(path).await {
            Err(_) if matches!(self, Self::Remote(_)) => {
                let again = (0..ATTEMPTS).map(|_| Box::pin(self.document(path)));
                select_ok(again).await.map(|(document, _)| document)
            }
            answered => answered,
        }
    }

    /// A document that it has about itself.
    pub(crate) async fn document(&self, path: &str) -> Result<Value, String> {
        let answered = tokio::time::timeout(PATIENCE, self.collected(path)).await;
        let (status, body) = answered.map_err(|_| "context deadline exceeded".to_owned())??;
        if !status.is_success() {
            return Err(format!("bad status from {path}: {}", status.as_u16()));
        }
        serde_json::from_slice(&body).map_err(|error| format!("{path}: {error}"))
    }

    async fn collected(&self, path: &str) -> Result<(StatusCode, Bytes), String> {
        let request = Request::get(path).header(ACCEPT, "application/json");
        match self {
            Self::InProcess(service) => {
                let user = aggregator();
                let request = request.extension(InProcess(user.clone())).extension(user).body(Body::empty());
                let request = request.map_err(|error| error.to_string())?;
                let Ok(response) = service.clone().oneshot(request).await;
                collect(response).await
            }
            Self::Remote(remote) => {
                let nothing = Empty::new().map_err(|never| match never {}).boxed_unsync();
                let request = request.body(nothing).map_err(|error| error.to_string())?;
                let identity = identity::headers(&aggregator()).map_err(|error| error.to_string())?;
                collect(remote.pass(identity, None, request).await.map_err(|error| error.to_string())?).await
            }
        }
    }
}

async fn collect<B>(response: Response<B>) -> Result<(StatusCode, Bytes), String>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_DOCUMENT).collect().await;
    Ok((status, body.map_err(|error| error.to_string())?.to_bytes()))
}
