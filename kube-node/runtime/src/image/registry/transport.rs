//! Sends HTTP requests to a registry and follows redirects.

use std::{error::Error as StdError, io};

use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, Uri,
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, PROXY_AUTHORIZATION, RANGE, USER_AGENT},
};
use http_body_util::Full;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use kube_shared_transport::Proxies;

use super::{
    RegistryError, RetryPolicy,
    connect::{RegistryConnector, TlsSettings},
    redirect::{authority, is_same_origin},
    response::RegistryResponse,
};

/// The maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 10;
/// The maximum number of idle pooled connections per host.
const MAX_IDLE_PER_HOST: usize = 4;
const MAX_RESPONSE_HEADERS: usize = 1000;

/// A GET or HEAD request to a registry.
#[derive(Debug, Clone, Default)]
pub(super) struct RegistryRequest {
    /// The HTTP method: GET or HEAD.
    pub(super) method: Method,
    pub(super) uri: Uri,
    /// The `Accept` header, or empty for any media type.
    pub(super) accept: &'static str,
    /// The start offset for a `Range` request, or 0 for the whole body.
    pub(super) range_start: u64,
}

/// The HTTP client for one registry endpoint.
#[derive(Debug)]
pub(super) struct RegistryHttpClient {
    client: Client<RegistryConnector, Full<Bytes>>,
    connector: RegistryConnector,
    pub(super) limits: RetryPolicy,
}

impl RegistryHttpClient {
    pub(super) fn new(trust: TlsSettings, proxies: Proxies, limits: RetryPolicy) -> Self {
        let connector = RegistryConnector::new(trust, proxies, limits.connect_timeout);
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
        params: &RegistryRequest,
        authorization: Option<&HeaderValue>,
    ) -> Result<RegistryResponse, RegistryError> {
        let mut uri = params.uri.clone();
        let mut authorization = authorization;
        let mut is_cross_origin = false;
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send(build_request(params, &uri, authorization)?, is_cross_origin).await?;
            let Some(next) = response.redirect(&uri)? else { return Ok(response) };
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
            params.method, params.uri
        )))
    }

    /// POSTs a form. Redirects are not followed, because the form may contain a secret.
    pub(super) async fn post(&self, uri: &Uri, form: String) -> Result<RegistryResponse, RegistryError> {
        let request = Request::builder()
            .method(Method::POST)
            .uri(uri)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Full::new(Bytes::from(form)));
        self.send(request.map_err(|error| invalid_request(uri, &error))?, false).await
    }

    async fn send(
        &self,
        mut request: Request<Full<Bytes>>,
        is_cross_origin: bool,
    ) -> Result<RegistryResponse, RegistryError> {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("kube-node"));
        if let Some(value) = self.connector.proxy_authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, value);
        }
        // Omit the query from messages, because it is a secret in presigned storage URLs.
        let uri = request.uri().clone();
        let redacted_url =
            format!("{}://{}{}", uri.scheme_str().unwrap_or_default(), authority(&uri), uri.path());
        let request_label = format!("{} request to {redacted_url}", request.method());
        let sent = tokio::time::timeout(self.limits.idle_timeout, self.client.request(request)).await;
        let response = sent.map_err(|_| RegistryError::Broken(format!("{request_label}: timed out")))?;
        let response = response.map_err(|error| {
            let reason = format!("failed to do request: {request_label}: {}", root_cause(&error));
            match error.is_connect() && !is_reset(&error) {
                true => RegistryError::Unreachable(reason),
                false => RegistryError::Broken(reason),
            }
        })?;
        Ok(RegistryResponse {
            response,
            request_label,
            uri,
            is_cross_origin,
            idle_timeout: self.limits.idle_timeout,
        })
    }
}

fn build_request(
    params: &RegistryRequest,
    uri: &Uri,
    authorization: Option<&HeaderValue>,
) -> Result<Request<Full<Bytes>>, RegistryError> {
    let mut request = Request::builder().method(&params.method).uri(uri);
    if !params.accept.is_empty() {
        request = request.header(ACCEPT, params.accept);
    }
    if params.range_start > 0 {
        request = request.header(RANGE, format!("bytes={}-", params.range_start));
    }
    if let Some(header) = authorization {
        request = request.header(AUTHORIZATION, header);
    }
    request.body(Full::default()).map_err(|error| invalid_request(uri, &error))
}

fn invalid_request(uri: &Uri, error: &http::Error) -> RegistryError {
    RegistryError::Content(format!("{uri}: {error}"))
}

/// Returns the innermost error's message, since the outer errors only say where it happened.
pub(super) fn root_cause(error: &(dyn StdError + 'static)) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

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
