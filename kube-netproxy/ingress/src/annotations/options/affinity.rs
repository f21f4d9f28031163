//! Cookie-based session affinity. The cookie is a hash of the endpoint, so every proxy replica interprets it
//! the same way and keeps no state.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;

use http::header::{HeaderMap, HeaderValue};
use ring::digest::{SHA256, digest};

use crate::annotations::reader::{AnnotationReader, ValueError};
use crate::backends::backend::Backend;
use crate::protocol::headers::cookies;

/// The bytes of an endpoint's hash that identify it in a cookie.
const TOKEN_BYTES: usize = 12;
/// The most endpoint hashes that are read from one request.
const MAX_TOKENS: usize = 8;

/// The `affinity: cookie` annotation and its `session-cookie-*` options.
#[derive(Debug)]
pub(super) struct CookieAffinity {
    name: String,
    /// The cookie attributes that follow the value, such as `Path` and `Max-Age`.
    attributes: String,
    is_secure: bool,
}

fn check_affinity_kind(kind: &str) -> Result<(), ValueError> {
    if kind != "cookie" {
        return Err(ValueError::Expected("cookie"));
    }
    Ok(())
}

fn parse_cookie_token(text: &str) -> Result<String, ValueError> {
    if !text.chars().all(|c| c.is_ascii_graphic() && !";,=\"".contains(c)) {
        return Err(ValueError::NotAllowedInCookie);
    }
    Ok(text.to_owned())
}

fn endpoint_token(backend: &Backend, endpoint: SocketAddr) -> String {
    let hash = digest(&SHA256, format!("{} {endpoint}", backend.name).as_bytes());
    hex::encode(&hash.as_ref()[..TOKEN_BYTES])
}

/// Returns the index of the endpoint for a key of `upstream-hash-by`. With rendezvous hashing, a key moves only if
/// its endpoint goes, or to a new one.
pub(super) fn endpoint_for_key(backend: &Backend, key: &str) -> Option<usize> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let endpoints = backend.endpoints.iter().enumerate();
    let (index, _) = endpoints.max_by_key(|(_, endpoint)| hasher.hash_one((key, **endpoint)))?;
    Some(index)
}

impl CookieAffinity {
    pub(super) fn from_annotations(reader: &mut AnnotationReader<'_>) -> Option<Self> {
        reader.get("affinity", check_affinity_kind)?;
        let max_age = reader.get("session-cookie-max-age", str::parse::<u32>);
        let expires = reader.get("session-cookie-expires", str::parse::<u32>);

        let path = reader.get("session-cookie-path", parse_cookie_token);
        let mut attributes = format!("; Path={}", path.as_deref().unwrap_or("/"));
        if let Some(domain) = reader.get("session-cookie-domain", parse_cookie_token) {
            attributes += &format!("; Domain={domain}");
        }
        if let Some(seconds) = max_age.or(expires) {
            attributes += &format!("; Max-Age={seconds}");
        }
        if let Some(same_site) = reader.get("session-cookie-samesite", parse_cookie_token) {
            attributes += &format!("; SameSite={same_site}");
        }

        let name = reader.get("session-cookie-name", parse_cookie_token);
        Some(Self {
            name: name.unwrap_or_else(|| "INGRESSCOOKIE".to_owned()),
            attributes,
            is_secure: reader.get_bool("session-cookie-secure").unwrap_or_default(),
        })
    }

    /// Returns the index of the endpoint that the request's affinity cookie names. Backends of one host may
    /// share a cookie name, so the cookie holds one endpoint hash per backend.
    pub(super) fn endpoint_index(&self, backend: &Backend, headers: &HeaderMap) -> Option<usize> {
        let mut presented = self.tokens(headers).peekable();
        // A request without a cookie need not pay for hashing every endpoint.
        presented.peek()?;

        let known: Vec<_> =
            backend.endpoints.iter().map(|endpoint| endpoint_token(backend, *endpoint)).collect();
        presented.find_map(|presented| known.iter().position(|token| token == presented))
    }

    /// Returns the endpoint hashes in the request's affinity cookie, newest first, up to [`MAX_TOKENS`].
    pub(super) fn tokens<'h>(&self, headers: &'h HeaderMap) -> impl Iterator<Item = &'h str> {
        cookies(headers)
            .filter(|(name, _)| *name == self.name)
            .flat_map(|(_, value)| value.split('.'))
            .filter(|token| {
                token.len() == 2 * TOKEN_BYTES && token.bytes().all(|byte| byte.is_ascii_hexdigit())
            })
            .take(MAX_TOKENS)
    }

    /// Builds the `Set-Cookie` value that pins the client to `endpoint`, keeping the endpoint hashes `others`
    /// from the client's existing cookie.
    pub(super) fn cookie(
        &self,
        backend: &Backend,
        endpoint: SocketAddr,
        others: &[String],
        is_encrypted: bool,
    ) -> Option<HeaderValue> {
        let Self { name, attributes, .. } = self;
        let tokens = [&[endpoint_token(backend, endpoint)], others].concat().join(".");
        let secure = if self.is_secure || is_encrypted { "; Secure" } else { "" };
        format!("{name}={tokens}{attributes}{secure}; HttpOnly").parse().ok()
    }
}
