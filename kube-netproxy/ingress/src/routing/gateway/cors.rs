//! The CORS filter of an HTTPRoute.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request};

use super::filter::RuleError;
use crate::resources::gateway_api::Cors;

const DEFAULT_MAX_AGE: u32 = 5;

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
        let join = |items: &[String]| {
            let value = (!items.is_empty()).then(|| HeaderValue::try_from(items.join(", ")));
            value.transpose().map_err(|_| format!("invalid CORS list {items:?}"))
        };
        Ok(Self {
            origins: spec.allow_origins.iter().map(|origin| origin.to_ascii_lowercase()).collect(),
            allows_credentials: spec.allow_credentials,
            methods: join(&spec.allow_methods)?,
            headers: join(&spec.allow_headers)?,
            exposed: join(&spec.expose_headers)?,
            max_age: spec.max_age.unwrap_or(DEFAULT_MAX_AGE).into(),
        })
    }

    pub(super) fn evaluate<B>(&self, request: &Request<B>) -> CorsResponse<'_> {
        let received = request.headers();
        let mut headers = HeaderMap::new();
        let origin = received.get(header::ORIGIN);
        let is_preflight = request.method() == Method::OPTIONS
            && origin.is_some()
            && received.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        if let Some(origin) = origin.filter(|origin| self.allows(origin)) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
            if self.allows_credentials {
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            }
            if is_preflight {
                headers.extend(self.preflight_headers(received));
            }
        }
        CorsResponse { filter: self, is_preflight, headers }
    }

    /// A wildcard is answered with what the client asked for, since browsers take `*` literally in requests
    /// with credentials.
    fn preflight_headers(&self, received: &HeaderMap) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        let allowed = |configured: &Option<HeaderValue>, requested: HeaderName| match configured {
            Some(value) if value == "*" => received.get(requested).cloned(),
            other => other.clone(),
        };
        let headers = [
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                allowed(&self.methods, header::ACCESS_CONTROL_REQUEST_METHOD),
            ),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                allowed(&self.headers, header::ACCESS_CONTROL_REQUEST_HEADERS),
            ),
            (header::ACCESS_CONTROL_MAX_AGE, Some(self.max_age.clone())),
        ];
        headers.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    fn exposed_headers(&self, response: &HeaderMap) -> Option<HeaderValue> {
        let exposed = self.exposed.as_ref()?;
        if !self.allows_credentials || !exposed.as_bytes().contains(&b'*') {
            return Some(exposed.clone());
        }
        response.keys().map(HeaderName::as_str).collect::<Vec<_>>().join(", ").try_into().ok()
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        let origin = origin.to_str().unwrap_or_default().to_ascii_lowercase();
        self.origins.iter().any(|allowed| allowed == "*" || origin_matches(allowed, &origin))
    }
}

impl CorsResponse<'_> {
    /// Sets the CORS headers of a response. The backend's own cannot allow more than the filter does.
    pub(super) fn apply(self, response: &mut HeaderMap) {
        response.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
        response.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
        response.remove(header::ACCESS_CONTROL_EXPOSE_HEADERS);
        response.append(header::VARY, HeaderValue::from_static("Origin"));
        if let Some(exposed) = self.filter.exposed_headers(response).filter(|_| !self.headers.is_empty()) {
            response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        response.extend(self.headers);
    }
}

fn origin_matches(allowed: &str, origin: &str) -> bool {
    let Some((allowed, origin)) = Origin::parse(allowed).zip(Origin::parse(origin)) else { return false };
    let is_host = match allowed.host.strip_prefix('*') {
        Some(suffix) => origin.host.len() > suffix.len() && origin.host.ends_with(suffix),
        None => allowed.host == origin.host,
    };
    is_host && allowed.scheme == origin.scheme && allowed.port == origin.port
}

struct Origin<'a> {
    scheme: &'a str,
    host: &'a str,
    port: u16,
}

impl<'a> Origin<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, authority) =
            text.split_once("://").filter(|(_, rest)| !rest.contains(['/', '@', ' ']))?;
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (authority, if scheme == "https" { 443 } else { 80 }),
        };
        Some(Self { scheme, host, port })
    }
}
