//! The CORS filter of an HTTPRoute.
//!
//! The filter is evaluated on the request, before that is sent to a backend. The result is then applied to the
//! response, which for a preflight request comes from the proxy itself.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request};

use super::error::RuleError;
use super::filter::default_port;
use crate::resources::gateway_api::Cors;

/// The default of `maxAge`, in seconds.
const DEFAULT_MAX_AGE: u32 = 5;

/// A compiled `CORS` filter.
#[derive(Debug)]
pub(super) struct CorsFilter {
    /// The allowed origins, in lower case.
    origins: Vec<String>,
    allows_credentials: bool,
    methods: Option<HeaderValue>,
    headers: Option<HeaderValue>,
    exposed: Option<HeaderValue>,
    max_age: HeaderValue,
}

/// The CORS headers for the response to one request.
#[derive(Debug)]
pub(super) struct CorsResponse<'f> {
    filter: &'f CorsFilter,
    /// Whether the proxy answers the request itself.
    pub(super) is_preflight: bool,
    /// Empty if the origin is not allowed.
    headers: HeaderMap,
}

impl CorsFilter {
    pub(super) fn from_spec(spec: &Cors) -> Result<Self, RuleError> {
        Ok(Self {
            origins: spec.allow_origins.iter().map(|origin| origin.to_ascii_lowercase()).collect(),
            allows_credentials: spec.allow_credentials,
            methods: list_header(&spec.allow_methods)?,
            headers: list_header(&spec.allow_headers)?,
            exposed: list_header(&spec.expose_headers)?,
            max_age: spec.max_age.unwrap_or(DEFAULT_MAX_AGE).into(),
        })
    }

    pub(super) fn evaluate<B>(&self, request: &Request<B>) -> CorsResponse<'_> {
        let received = request.headers();
        let origin = received.get(header::ORIGIN);
        let is_preflight = request.method() == Method::OPTIONS
            && origin.is_some()
            && received.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);

        let mut headers = HeaderMap::new();
        if let Some(origin) = origin
            && self.allows(origin)
        {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
            if self.allows_credentials {
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            }
            if is_preflight {
                self.add_preflight_headers(received, &mut headers);
            }
        }

        CorsResponse { filter: self, is_preflight, headers }
    }

    fn add_preflight_headers(&self, received: &HeaderMap, headers: &mut HeaderMap) {
        let requested_method = received.get(header::ACCESS_CONTROL_REQUEST_METHOD);
        if let Some(methods) = expand_wildcard(self.methods.as_ref(), requested_method) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        }

        let requested_headers = received.get(header::ACCESS_CONTROL_REQUEST_HEADERS);
        if let Some(names) = expand_wildcard(self.headers.as_ref(), requested_headers) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names);
        }

        headers.insert(header::ACCESS_CONTROL_MAX_AGE, self.max_age.clone());
    }

    /// Returns the value of `Access-Control-Expose-Headers` for a response.
    fn exposed_headers(&self, response: &HeaderMap) -> Option<HeaderValue> {
        let exposed = self.exposed.as_ref()?;
        if !self.allows_credentials || !exposed.as_bytes().contains(&b'*') {
            return Some(exposed.clone());
        }

        // Browsers take `*` literally in requests with credentials, so the response's headers are listed instead.
        let names: Vec<_> = response.keys().map(HeaderName::as_str).collect();
        HeaderValue::try_from(names.join(", ")).ok()
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        let origin = origin.to_str().unwrap_or_default().to_ascii_lowercase();
        self.origins.iter().any(|allowed| allowed == "*" || origin_matches(allowed, &origin))
    }
}

impl CorsResponse<'_> {
    /// Sets the CORS headers of a response.
    pub(super) fn apply(self, response: &mut HeaderMap) {
        // The backend's own headers must not allow more than the filter does.
        response.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
        response.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
        response.remove(header::ACCESS_CONTROL_EXPOSE_HEADERS);

        // The response depends on the origin even if that is refused, which caches need to know.
        response.append(header::VARY, HeaderValue::from_static("Origin"));

        let is_allowed = !self.headers.is_empty();
        if is_allowed && let Some(exposed) = self.filter.exposed_headers(response) {
            response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        response.extend(self.headers);
    }
}

/// Joins a list into one header value, or returns `None` if it is empty.
fn list_header(items: &[String]) -> Result<Option<HeaderValue>, RuleError> {
    if items.is_empty() {
        return Ok(None);
    }

    let value = HeaderValue::try_from(items.join(", "))
        .map_err(|source| RuleError::InvalidCorsList { items: items.to_vec(), source })?;
    Ok(Some(value))
}

/// Returns the allowed methods or headers. A wildcard is answered with what the client asked for, since browsers take
/// `*` literally in requests with credentials.
fn expand_wildcard(allowed: Option<&HeaderValue>, requested: Option<&HeaderValue>) -> Option<HeaderValue> {
    let allowed = allowed?;
    if allowed == "*" { requested.cloned() } else { Some(allowed.clone()) }
}

/// Whether `origin` matches an allowed origin, whose host may start with a wildcard.
fn origin_matches(allowed: &str, origin: &str) -> bool {
    let (Some(allowed), Some(origin)) = (Origin::parse(allowed), Origin::parse(origin)) else { return false };

    let host_matches = match allowed.host.strip_prefix('*') {
        Some(suffix) => origin.host.len() > suffix.len() && origin.host.ends_with(suffix),
        None => allowed.host == origin.host,
    };
    host_matches && allowed.scheme == origin.scheme && allowed.port == origin.port
}

struct Origin<'a> {
    scheme: &'a str,
    host: &'a str,
    port: u16,
}

impl<'a> Origin<'a> {
    /// Parses `scheme://host[:port]`.
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, authority) = text.split_once("://")?;

        // An origin such as `https://b.test/.a.test` must not pass for a subdomain of `a.test`.
        if authority.contains(['/', '@', ' ']) {
            return None;
        }

        // The last colon of `[::1]` is part of the address.
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, default_port(scheme)),
        };
        Some(Self { scheme, host, port })
    }
}
