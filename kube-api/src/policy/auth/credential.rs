//! Extracts the bearer token from a request.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};

use crate::net::node::TOKEN_PROTOCOL;

/// Returns the bearer token from the `Authorization` header, or else from a WebSocket subprotocol, the only
/// header that a browser can set. An undecodable token becomes an empty one, which fails authentication.
/// Other schemes count as no credentials, as upstream.
pub(super) fn bearer_token(headers: &HeaderMap) -> Option<String> {
    if let Some(header) = headers.get(AUTHORIZATION) {
        let Ok(header) = header.to_str() else { return Some(String::new()) };
        let mut parts = header.trim().split(' ');
        let is_bearer = parts.next().is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer"));
        let token = parts.next().unwrap_or_default();
        if is_bearer && !token.is_empty() {
            return Some(token.to_owned());
        }
    }
    websocket_token(headers)
}

fn websocket_token(headers: &HeaderMap) -> Option<String> {
    let upgrade = headers.get(UPGRADE)?;
    if !upgrade.as_bytes().eq_ignore_ascii_case(b"websocket") {
        return None;
    }

    let encoded = headers
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .find_map(|protocol| protocol.trim().strip_prefix(TOKEN_PROTOCOL))?;

    // An undecodable token becomes an empty one, so that the request fails and is not treated as anonymous.
    let bytes = URL_SAFE_NO_PAD.decode(encoded).unwrap_or_default();
    Some(String::from_utf8(bytes).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn bearer_token_is_read_from_header_or_websocket_subprotocol() {
        let socket = "base64url.bearer.authorization.k8s.io.dG9rZW4, v5.channel.k8s.io";
        for (authorization, upgrade, protocol, expected) in [
            ("", "", "", None),
            ("Bearer t", "", "", Some("t")),
            (" bEARER t x ", "", "", Some("t")),
            ("Bearer", "", "", None),
            ("Bearer  t", "", "", None),
            ("Basic dDp0", "", "", None),
            ("Bearer \u{e9}", "", "", Some("")),
            ("", "WebSocket", socket, Some("token")),
            ("", "", socket, None),
            ("", "websocket", "base64url.bearer.authorization.k8s.io.%", Some("")),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in
                [(AUTHORIZATION, authorization), (UPGRADE, upgrade), (SEC_WEBSOCKET_PROTOCOL, protocol)]
            {
                if !value.is_empty() {
                    headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
                }
            }
            assert_eq!(bearer_token(&headers).as_deref(), expected, "{authorization} {protocol}");
        }
    }
}
