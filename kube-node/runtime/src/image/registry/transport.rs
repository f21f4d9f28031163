//! Sends HTTP requests to a registry and follows redirects.

use std::{error::Error as StdError, io};

use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, Uri,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, PROXY_AUTHORIZATION, RANGE, USER_AGENT},
};
use http_body_util::Full;
use hyper_util::{
    client::legacy::{self, Client},
    rt::{TokioExecutor, TokioTimer},
};
use kube_shared_transport::Proxies;

use super::{
    RegistryError, RetryPolicy,
    connect::RegistryConnector,
    redirect::{authority, is_same_origin},
    response::RegistryResponse,
    tls::TlsSettings,
};

/// The maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 10;
/// The maximum number of idle pooled connections per host.
const MAX_IDLE_PER_HOST: usize = 4;
const MAX_RESPONSE_HEADERS: usize = 1000;

/// A GET or HEAD request to a registry.
#[derive(Debug, Clone)]
pub(super) struct RegistryRequest {
    /// The HTTP method: GET or HEAD.
    pub(super) method: Method,
    pub(super) uri: Uri,
    /// The `Accept` header, or `None` for any media type.
    pub(super) accept: Option<&'static str>,
    /// The start offset for a `Range` request, or `None` for the whole body.
    pub(super) range_start: Option<u64>,
}

impl RegistryRequest {
    /// Creates a GET request for the whole body, in any media type.
    pub(super) fn get(uri: Uri) -> Self {
        Self { method: Method::GET, uri, accept: None, range_start: None }
    }

    /// Builds the HTTP request for `uri`, which is this request's own or the target of a redirect.
    fn build(
        &self,
        uri: &Uri,
        authorization: Option<&HeaderValue>,
    ) -> Result<Request<Full<Bytes>>, RegistryError> {
        let mut request = Request::builder().method(&self.method).uri(uri);
        if let Some(accept) = self.accept {
            request = request.header(ACCEPT, accept);
        }
        if let Some(start) = self.range_start {
            request = request.header(RANGE, format!("bytes={start}-"));
        }
        if let Some(header) = authorization {
            request = request.header(AUTHORIZATION, header);
        }
        request.body(Full::default()).map_err(|error| invalid_request(uri, &error))
    }
}

/// The HTTP client for one registry endpoint.
#[derive(Debug)]
pub(super) struct RegistryHttpClient {
    client: Client<RegistryConnector, Full<Bytes>>,
    connector: RegistryConnector,
    pub(super) limits: RetryPolicy,
}

impl RegistryHttpClient {
    pub(super) fn new(tls: TlsSettings, proxies: Proxies, limits: RetryPolicy) -> Self {
        let connector = RegistryConnector::new(tls, proxies, limits.connect_timeout);
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(MAX_IDLE_PER_HOST)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_ignore_invalid_headers_in_responses(true)
            .http1_max_headers(MAX_RESPONSE_HEADERS)
            .build(connector.clone());
        Self { client, connector, limits }
    }

    /// Sends a request and follows redirects. `authorization` is sent only to the original origin.
    pub(super) async fn get(
        &self,
        request: &RegistryRequest,
        mut authorization: Option<&HeaderValue>,
    ) -> Result<RegistryResponse, RegistryError> {
        let mut uri = request.uri.clone();
        let mut is_cross_origin = false;
        for _ in 0..=MAX_REDIRECTS {
            let mut response = self.send(request.build(&uri, authorization)?).await?;
            let Some(next) = response.redirect(&uri)? else {
                response.is_cross_origin = is_cross_origin;
                return Ok(response);
            };

            if !is_same_origin(&next, &uri) {
                // Drop the credentials permanently after a cross-origin redirect. Otherwise the other server
                // could redirect back and choose the authenticated request.
                authorization = None;
                is_cross_origin = true;
            }
            uri = next;
        }

        Err(RegistryError::Content(format!(
            "{} request to {}: stopped after {MAX_REDIRECTS} redirects",
            request.method, request.uri
        )))
    }

    /// POSTs a form. Redirects are not followed, because the form may contain a secret.
    pub(super) async fn post(&self, uri: &Uri, form: String) -> Result<RegistryResponse, RegistryError> {
        let request = Request::builder()
            .method(Method::POST)
            .uri(uri)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Full::new(Bytes::from(form)))
            .map_err(|error| invalid_request(uri, &error))?;
        self.send(request).await
    }

    async fn send(&self, mut request: Request<Full<Bytes>>) -> Result<RegistryResponse, RegistryError> {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("kube-node"));
        if let Some(value) = self.connector.proxy_authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, value);
        }

        // Omit the query from messages, because it is a secret in presigned storage URLs.
        let uri = request.uri().clone();
        let redacted_url =
            format!("{}://{}{}", uri.scheme_str().unwrap_or_default(), authority(&uri), uri.path());
        let request_label = format!("{} request to {redacted_url}", request.method());

        let idle_timeout = self.limits.idle_timeout;
        let response = match tokio::time::timeout(idle_timeout, self.client.request(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(request_error(&request_label, &error)),
            Err(_) => return Err(RegistryError::Broken(format!("{request_label}: timed out"))),
        };
        Ok(RegistryResponse { response, request_label, uri, is_cross_origin: false, idle_timeout })
    }
}

/// Builds the `Authorization` header `SCHEME SECRET`, marked as sensitive so that it is never printed.
pub(super) fn authorization_header(scheme: &str, secret: &str) -> Result<HeaderValue, RegistryError> {
    let mut header = HeaderValue::try_from(format!("{scheme} {secret}"))
        .map_err(|_| RegistryError::Content("credentials contain invalid characters".to_owned()))?;
    header.set_sensitive(true);
    Ok(header)
}

fn invalid_request(uri: &Uri, error: &http::Error) -> RegistryError {
    RegistryError::Content(format!("{uri}: {error}"))
}

/// Classifies a failed request. A connection that is reset during its handshake counts as broken, and so is
/// retried.
fn request_error(request_label: &str, error: &legacy::Error) -> RegistryError {
    let reason = format!("failed to do request: {request_label}: {}", root_cause(error));
    if error.is_connect() && !is_reset(error) {
        RegistryError::Unreachable(reason)
    } else {
        RegistryError::Broken(reason)
    }
}

/// Returns the innermost error's message, since the outer errors only say where it happened.
pub(super) fn root_cause(error: &(dyn StdError + 'static)) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

/// Returns whether the error or one of its sources says that the peer closed the connection.
fn is_reset(error: &(dyn StdError + 'static)) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};

    let mut inner = Some(error);
    while let Some(error) = inner {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        if matches!(kind, Some(BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)) {
            return true;
        }
        inner = error.source();
    }
    false
}
