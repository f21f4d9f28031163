//! External authentication (`auth-url`): every request is checked with a subrequest to an authentication server.

use std::time::Duration;

use http::header::{CONTENT_LENGTH, EXPECT, HOST, InvalidHeaderValue, SET_COOKIE, WWW_AUTHENTICATE};
use http::uri::InvalidUri;
use http::{HeaderMap, HeaderName, Method, Request, StatusCode, Uri};
use hyper::body::Incoming;
use k8s_openapi::api::networking::v1::Ingress;
use tokio::time::error::Elapsed;

use super::auth_server::ExternalAuthServer;
use crate::annotations::reader::{invalid_annotation, nginx_annotation};
use crate::annotations::template::{NginxTemplate, TemplateError, TemplateVariables};
use crate::backends::backend::Backend;
use crate::backends::lookups::ServiceLookups;
use crate::backends::resolver::LookupError;
use crate::forwarding::client_info::ClientConnectionState;
use crate::forwarding::forwarded_headers::set_forwarding_headers;
use crate::forwarding::response::{ProxyResponse, redirect_response, text_response};
use crate::forwarding::upstream::{UpstreamBody, UpstreamError, UpstreamResponse};
use crate::protocol::headers::{
    convert_http_version, remove_spellings, reset_connection_header, strip_hop_by_hop,
};
use crate::protocol::request_target::RequestTarget;
use crate::resources::events::WarningEvent;

/// The timeout for resolving the server's name, and for each attempt.
const AUTH_TIMEOUT: Duration = Duration::from_secs(60);
/// The headers from which authentication servers learn about the original request. The last two are set by other
/// proxies, but a server that supports those may prefer them.
const ORIGINAL_REQUEST_HEADERS: [&str; 6] = [
    "x-original-url",
    "x-original-method",
    "x-original-uri",
    "x-auth-request-redirect",
    "x-forwarded-uri",
    "x-forwarded-method",
];

/// The reason why an `auth-url` is refused.
#[derive(Debug, thiserror::Error)]
enum AuthUrlError {
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error("expected an http or https URL")]
    NotHttp,
    #[error("the server's name may vary only by $host, and only if every rule has an exact host")]
    ClientChoosesServer,
}

/// The reason why a subrequest got no verdict, which denies the client's request.
#[derive(Debug, thiserror::Error)]
enum SubrequestError {
    #[error("the expanded URL is invalid: {0}")]
    InvalidUrl(#[from] InvalidUri),
    #[error("the expanded URL has no valid host")]
    InvalidHost,
    #[error("the original request cannot be described in a header: {0}")]
    InvalidHeader(#[from] InvalidHeaderValue),
    #[error("failed to resolve the server's name: {0}")]
    Lookup(#[from] LookupError),
    #[error("timed out resolving the server's name")]
    LookupTimeout(#[from] Elapsed),
    #[error("the server did not respond: {0:?}")]
    NoResponse(UpstreamError),
}

/// The external authentication settings from `auth-url` and related annotations.
#[derive(Debug)]
pub(crate) struct ExternalAuth {
    url: NginxTemplate,
    server: ExternalAuthServer,
    method: Method,
    sign_in: Option<NginxTemplate>,
    /// The value of `X-Auth-Request-Redirect`.
    request_redirect: NginxTemplate,
    /// The headers that are copied from a successful auth response to the backend request
    /// (`auth-response-headers`).
    headers: Vec<HeaderName>,
}

impl ExternalAuth {
    pub(super) fn from_annotations(
        ingress: &Ingress,
        lookups: &ServiceLookups<'_>,
        problems: &mut Vec<WarningEvent>,
    ) -> Result<Option<Self>, WarningEvent> {
        let Some(url) = nginx_annotation(ingress, "auth-url") else {
            // These ask for authentication, so without `auth-url` the Ingress must not be served openly.
            for name in ["auth-signin", "auth-response-headers", "auth-request-redirect"] {
                if nginx_annotation(ingress, name).is_some() {
                    return Err(invalid_annotation(name, "needs auth-url"));
                }
            }
            return Ok(None);
        };
        let (url, sample) =
            parse_auth_url(url, ingress).map_err(|error| invalid_annotation("auth-url", error))?;

        let request_redirect = nginx_annotation(ingress, "auth-request-redirect").unwrap_or("$request_uri");
        let request_redirect = NginxTemplate::parse(request_redirect, ingress)
            .map_err(|error| invalid_annotation("auth-request-redirect", error))?;

        let server = ExternalAuthServer::new(&sample, ingress, lookups, problems);

        let method = nginx_annotation(ingress, "auth-method").unwrap_or("GET");
        let method = method.parse().map_err(|error| invalid_annotation("auth-method", error))?;
        let sign_in = parse_sign_in_url(ingress).map_err(|error| invalid_annotation("auth-signin", error))?;

        let headers = nginx_annotation(ingress, "auth-response-headers")
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .map(str::parse::<HeaderName>)
            .collect::<Result<_, _>>()
            .map_err(|error| invalid_annotation("auth-response-headers", error))?;

        Ok(Some(Self { url, server, method, sign_in, request_redirect, headers }))
    }

    /// Removes client-supplied copies of the `auth-response-headers`. Also resets `Connection`, so that
    /// the client cannot have those headers dropped as hop-by-hop.
    pub(crate) fn strip_reserved_headers(&self, headers: &mut HeaderMap) {
        for name in &self.headers {
            remove_spellings(headers, name.as_str());
        }
        reset_connection_header(headers);
    }

    /// Sends the auth subrequest. Returns the auth server's `Set-Cookie` headers on success, or the response
    /// for a rejected client. `rule_host` and `backend` are those of the matching rule.
    pub(crate) async fn authenticate(
        &self,
        visitor: &ClientConnectionState,
        requested: &RequestTarget,
        rule_host: &str,
        backend: &Backend,
        request: &mut Request<Incoming>,
    ) -> Result<HeaderMap, Box<ProxyResponse>> {
        // The server might judge another path than the backend serves: `/public/../admin` by its prefix, and
        // `http:///admin/public` as `/public` on the host `admin`.
        if requested.path.has_dot_segment() || requested.authority.host().is_empty() {
            let message = "authentication needs a host, and a path without dot segments";
            return Err(text_response(StatusCode::BAD_REQUEST, message).into());
        }

        self.strip_reserved_headers(request.headers_mut());
        let variables = TemplateVariables::new(&visitor.origin, &requested.authority, request, backend);
        // An alias must not choose the server: with a wildcard, the client could name its own.
        let url = self.url.expand(&TemplateVariables { host: rule_host, ..variables });
        let response = match self.send_subrequest(visitor, &url, &variables).await {
            Ok(response) => response,
            Err(error) => {
                log_failure(&url, &error);
                return Err(auth_failure().into());
            }
        };
        let (response, _body) = response.into_parts();

        if response.status.is_success() {
            request.headers_mut().extend(select_headers(&response.headers, &self.headers));
            return Ok(select_headers(&response.headers, &[SET_COOKIE]));
        }

        let mut refusal = match response.status {
            StatusCode::UNAUTHORIZED => match &self.sign_in {
                Some(sign_in) => redirect_response(StatusCode::FOUND, &sign_in.expand(&variables)),
                None => text_response(response.status, "authentication required"),
            },
            StatusCode::FORBIDDEN => text_response(response.status, "access denied"),
            // As in nginx, any other status is an error of the server, and not a verdict.
            _ => return Err(auth_failure().into()),
        };
        refusal.headers_mut().extend(select_headers(&response.headers, &[SET_COOKIE, WWW_AUTHENTICATE]));
        Err(refusal.into())
    }

    async fn send_subrequest(
        &self,
        visitor: &ClientConnectionState,
        url: &str,
        variables: &TemplateVariables<'_>,
    ) -> Result<UpstreamResponse, SubrequestError> {
        let url: Uri = url.parse()?;
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = self.method.clone();
        head.uri = url.clone();
        head.headers = variables.headers.clone();
        set_forwarding_headers(&mut head.headers, visitor, variables.authority);

        // The subrequest has no body.
        head.headers.remove(CONTENT_LENGTH);
        head.headers.remove(EXPECT);

        // The server judges the request by these headers, so the client must not supply them.
        for name in ORIGINAL_REQUEST_HEADERS {
            remove_spellings(&mut head.headers, name);
        }
        let Some(authority) = url.authority() else { return Err(SubrequestError::InvalidHost) };
        head.headers.insert(HOST, authority.as_str().parse()?);
        head.headers.insert("x-original-url", variables.url().parse()?);
        head.headers.insert("x-original-method", variables.method.as_str().parse()?);
        head.headers.insert("x-original-uri", variables.request_uri().parse()?);
        head.headers.insert("x-auth-request-redirect", self.request_redirect.expand(variables).parse()?);

        let backend = tokio::time::timeout(AUTH_TIMEOUT, self.server.backend(&url)).await??;
        convert_http_version(&mut head, backend.http2).map_err(|_| SubrequestError::InvalidHost)?;

        let request = Request::from_parts(head, UpstreamBody::default());
        let sent = visitor.pool.send(&backend, None, request, AUTH_TIMEOUT).await;
        let (mut response, _endpoint) = sent.map_err(SubrequestError::NoResponse)?;
        strip_hop_by_hop(response.headers_mut());
        Ok(response)
    }
}

/// Logs a failed subrequest with only the host of its URL, since the rest may hold the client's credentials.
fn log_failure(url: &str, error: &SubrequestError) {
    let url = url.parse::<Uri>().unwrap_or_default();
    tracing::debug!(host = url.host(), %error, "denying a request, since its auth subrequest failed");
}

fn auth_failure() -> ProxyResponse {
    text_response(StatusCode::INTERNAL_SERVER_ERROR, "external authentication failed")
}

fn select_headers(headers: &HeaderMap, names: &[HeaderName]) -> HeaderMap {
    headers
        .iter()
        .filter(|(name, _)| names.contains(name))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Parses `auth-url`, and returns the template with a sample expansion. Rejects a URL whose host a client
/// could choose, since the client could then authenticate against its own server.
fn parse_auth_url(text: &str, ingress: &Ingress) -> Result<(NginxTemplate, Uri), AuthUrlError> {
    let url = NginxTemplate::parse(text, ingress)?;
    let sample = sample_url(&url, "a", "1").ok_or(AuthUrlError::NotHttp)?;

    // Expand again with other values to learn which variables reach the server's name.
    let varies_by_request = !has_same_server(&sample, sample_url(&url, "a", "2"));
    let varies_by_host = !has_same_server(&sample, sample_url(&url, "b", "1"));
    if varies_by_request || (varies_by_host && !has_only_exact_hosts(ingress)) {
        return Err(AuthUrlError::ClientChoosesServer);
    }
    Ok((url, sample))
}

/// Expands `url` with `host` for `$host` and `other` for the other variables. Returns `None` unless the result is
/// an HTTP or HTTPS URL.
fn sample_url(url: &NginxTemplate, host: &str, other: &str) -> Option<Uri> {
    let url = url.sample(host, other).parse::<Uri>().ok();
    url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")))
}

fn has_same_server(url: &Uri, other: Option<Uri>) -> bool {
    other.is_some_and(|other| other.authority() == url.authority())
}

fn has_only_exact_hosts(ingress: &Ingress) -> bool {
    let rules = ingress.spec.as_ref().and_then(|spec| spec.rules.as_deref()).unwrap_or_default();
    let mut hosts = rules.iter().map(|rule| rule.host.as_deref().unwrap_or_default());
    !rules.is_empty() && hosts.all(|host| !host.is_empty() && !host.starts_with('*'))
}

/// Parses `auth-signin`, appending the redirect parameter with the original URL unless the query already has it.
fn parse_sign_in_url(ingress: &Ingress) -> Result<Option<NginxTemplate>, TemplateError> {
    let Some(url) = nginx_annotation(ingress, "auth-signin") else {
        return Ok(None);
    };
    let parameter = nginx_annotation(ingress, "auth-signin-redirect-param").unwrap_or("rd");

    let query = url.split_once('?').map(|(_, query)| query);
    if let Some(query) = query
        && query.split('&').any(|pair| pair.split('=').next() == Some(parameter))
    {
        return NginxTemplate::parse(url, ingress).map(Some);
    }

    let separator = if query.is_some() { '&' } else { '?' };
    let url = format!("{url}{separator}{parameter}=$scheme://$http_host$escaped_request_uri");
    NginxTemplate::parse(&url, ingress).map(Some)
}
