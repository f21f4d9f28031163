//! Session affinity by cookie. The cookie is a hash of the endpoint, so every proxy reads it alike and keeps no state. Pure.

use std::net::SocketAddr;

use http::header::{COOKIE, HeaderMap, HeaderValue};
use ring::digest::{SHA256, digest};

use super::read::Reader;
use crate::Backend;

#[derive(Debug)]
pub(super) struct Affinity {
    name: String,
    /// What follows the value.
    attributes: String,
    is_secure: bool,
}

fn word(text: &str) -> Result<String, &'static str> {
    let is_plain = text.chars().all(|c| c.is_ascii_graphic() && !";,=\"".contains(c));
    is_plain.then(|| text.to_owned()).ok_or("not allowed in a cookie")
}

fn token(backend: &Backend, endpoint: SocketAddr) -> String {
    let hash = digest(&SHA256, format!("{} {endpoint}", backend.name).as_bytes());
    hash.as_ref().iter().take(12).fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

impl Affinity {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        reader.get("affinity", |kind| (kind == "cookie").then_some(()).ok_or("expected cookie"))?;
        let [age, expires] = ["session-cookie-max-age", "session-cookie-expires"]
            .map(|name| reader.get(name, str::parse::<u32>));
        let attributes = [
            ("Path", reader.get("session-cookie-path", word).or(Some("/".to_owned()))),
            ("Domain", reader.get("session-cookie-domain", word)),
            ("Max-Age", age.or(expires).map(|seconds| seconds.to_string())),
            ("SameSite", reader.get("session-cookie-samesite", word)),
        ];
        Some(Self {
            name: reader.get("session-cookie-name", word).unwrap_or_else(|| "INGRESSCOOKIE".to_owned()),
            attributes: attributes
                .into_iter()
                .filter_map(|(name, value)| Some(format!("; {name}={}", value?)))
                .collect(),
            is_secure: reader.switch("session-cookie-secure").unwrap_or_default(),
        })
    }

    /// The index of the endpoint that a request's cookies name. Backends of one host may share the cookie's name, and have a part each.
    pub(super) fn endpoint(&self, backend: &Backend, headers: &HeaderMap) -> Option<usize> {
        let mut named = self.tokens(headers).peekable();
        named.peek()?;
        let known: Vec<_> = backend.endpoints.iter().map(|endpoint| token(backend, *endpoint)).collect();
        named.find_map(|named| known.iter().position(|known| known == named))
    }

    /// The tokens in a request's cookie, the latest first; as many as a cookie keeps.
    pub(super) fn tokens<'h>(&self, headers: &'h HeaderMap) -> impl Iterator<Item = &'h str> {
        let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
        let cookies =
            lines.flat_map(|line| line.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
        let tokens = cookies.filter(|(name, _)| *name == self.name).flat_map(|(_, value)| value.split('.'));
        tokens.filter(|token| token.len() == 24 && token.bytes().all(|byte| byte.is_ascii_hexdigit())).take(8)
    }

    /// The header `Set-Cookie` for a client that has these `others` already.
    pub(super) fn cookie(
        &self,
        backend: &Backend,
        endpoint: SocketAddr,
        others: &[String],
        is_encrypted: bool,
    ) -> Option<HeaderValue> {
        let (Self { name, attributes, .. }, tokens) =
            (self, [&[token(backend, endpoint)], others].concat().join("."));
        let secure = if self.is_secure || is_encrypted { "; Secure" } else { "" };
        format!("{name}={tokens}{attributes}{secure}; HttpOnly").parse().ok()
    }
}
