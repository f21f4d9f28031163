//! The errors of outbound calls.
//!
//! Their messages end up in API responses and conditions, so each is complete without its sources, and many are
//! worded like those of Go's HTTP client.

use std::io;
use std::net::SocketAddr;

use http::StatusCode;

use super::address::BlockedAddress;
use super::client::MAX_REDIRECTS;
use super::tls::ClientTlsError;

/// A failed request, with its method and URL.
#[derive(Debug, thiserror::Error)]
#[error("{method} {url:?}: {cause}")]
pub(crate) struct RequestError {
    /// The method as Go spells it in errors: `Get` or `Post`.
    pub(super) method: &'static str,
    pub(super) url: String,
    pub(super) cause: TransportError,
}

/// The reason why a request has no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransportError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The address filter forbids the destination.
    #[error("dial tcp {address}: {reason}")]
    Blocked { address: String, reason: BlockedAddress },
    #[error("no such host")]
    NoSuchHost,
    /// The host's lookup or a tunnel through a proxy failed.
    #[error(transparent)]
    Dial(io::Error),
    #[error("dial tcp {address}: connect: {cause}")]
    Connect { address: SocketAddr, cause: io::Error },
    #[error("tls: {0}")]
    Tls(io::Error),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The response body is truncated or too large.
    #[error("{0}")]
    Body(tower::BoxError),
    #[error("context deadline exceeded")]
    Timeout,
    #[error("stopped after {} redirects", MAX_REDIRECTS)]
    TooManyRedirects,
    /// The status is not 2xx. The response body is untrusted, so it is left out.
    #[error("the server answered {0}")]
    Status(StatusCode),
    #[error("the response is not JSON")]
    NotJson,
    /// The body for a webhook in this process is not JSON.
    #[error(transparent)]
    MalformedReview(serde_json::Error),
    /// A webhook in this process failed. Its trait reports a failure as a message.
    #[error("{0}")]
    InProcessWebhook(String),
}

/// The destination or the credentials of a call are unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error("webhook configuration must have either service or URL")]
    NoDestination,
    #[error("Unparsable URL: {0}")]
    WebhookUrl(UrlError),
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error("redirected to something that is no https URL")]
    Redirect,
    #[error("the token cannot be sent")]
    Token,
    #[error(transparent)]
    Tls(#[from] ClientTlsError),
}

/// A URL that cannot be the target of a call.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error(transparent)]
    Syntax(#[from] http::uri::InvalidUri),
    #[error("{url:?} is no {scheme} URL with a host")]
    SchemeOrHost { url: String, scheme: &'static str },
}

/// A Service has no address to dial. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceError {
    #[error(transparent)]
    Lookup(Box<kube_api_schema::error::Error>),
    #[error("service {name:?} not found")]
    NotFound { name: String },
    #[error("no service port {port} found for service {name:?}")]
    NoPort { name: String, port: u16 },
    #[error("cannot route to service with ClusterIP \"None\"")]
    Headless,
    #[error("no endpoints available for service {name:?}")]
    NoEndpoints { name: String },
}

impl From<kube_api_schema::error::Error> for ServiceError {
    fn from(error: kube_api_schema::error::Error) -> Self {
        Self::Lookup(Box::new(error))
    }
}
