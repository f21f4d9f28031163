//! Cross-origin resource sharing (CORS), with ingress-nginx's defaults.

use http::header::{self, HeaderMap, HeaderValue};

use crate::annotations::reader::AnnotationReader;

const DEFAULT_METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const DEFAULT_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const DEFAULT_MAX_AGE: u32 = 1_728_000;

#[derive(Debug)]
pub(super) struct CorsPolicy {
    /// The allowed origins, in lower case. A lone `*` matches any origin; within an origin, `*` matches one
    /// DNS label.
    origins: Vec<String>,
    headers: HeaderMap,
}

impl CorsPolicy {
    pub(super) fn from_annotations(reader: &mut AnnotationReader<'_>) -> Option<Self> {
        if reader.get_bool("enable-cors") != Some(true) {
            return None;
        }
        let origins = reader.get_text("cors-allow-origin").unwrap_or("*");
        let origins = origins.split(',').map(|origin| origin.trim().to_ascii_lowercase()).collect();
        let allows_credentials = reader.get_bool("cors-allow-credentials").unwrap_or(true);

        let mut headers = HeaderMap::new();
        headers.insert(
            header::ACCESS_CONTROL_ALLOW_METHODS,
            reader.get_header("cors-allow-methods").unwrap_or(HeaderValue::from_static(DEFAULT_METHODS)),
        );
        headers.insert(
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            reader.get_header("cors-allow-headers").unwrap_or(HeaderValue::from_static(DEFAULT_HEADERS)),
        );
        if allows_credentials {
            headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if let Some(exposed) = reader.get_header("cors-expose-headers") {
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        let max_age = reader.get("cors-max-age", str::parse).unwrap_or(DEFAULT_MAX_AGE);
        headers.insert(header::ACCESS_CONTROL_MAX_AGE, max_age.into());

        Some(Self { origins, headers })
    }

    /// Returns the CORS headers to add to the response for `origin`.
    pub(super) fn headers(&self, origin: Option<&HeaderValue>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let allowed = if self.origins.iter().any(|allowed| allowed == "*") {
            Some(HeaderValue::from_static("*"))
        } else {
            // The response depends on the origin, so caches must keep one for each.
            headers.insert(header::VARY, HeaderValue::from_static("Origin"));
            origin.filter(|origin| self.allows(origin)).cloned()
        };

        if let Some(allowed) = allowed {
            headers.extend(self.headers.clone());
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
        }
        headers
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        let origin = origin.to_str().unwrap_or_default().to_ascii_lowercase();
        self.origins.iter().any(|allowed| match allowed.split_once('*') {
            Some((scheme, domain)) => origin.strip_circumfix(scheme, domain).is_some_and(is_dns_label),
            None => *allowed == origin,
        })
    }
}

fn is_dns_label(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}
