//! HTTP protocol upgrades: parses the client's request, rewrites it for the kubelet, and checks the kubelet's
//! response.

use http::header::{
    CONNECTION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT,
    SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::NodeError;

const WEBSOCKET: &str = "websocket";
const SPDY: &str = "SPDY/3.1";

/// The header that carries the stream protocols offered by a SPDY client, and the one that the server chose.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");
/// The prefix of the WebSocket subprotocol in which a browser passes a bearer token.
pub(crate) const TOKEN: &str = "base64url.bearer.authorization.k8s.io.";
/// The prefix and suffix of a WebSocket subprotocol that tunnels SPDY.
const TUNNEL_PREFIX: &str = "SPDY/3.1+";
const TUNNEL_SUFFIX: &str = ".k8s.io";

/// The protocol upgrade that a client requested.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProtocolUpgrade {
    /// The client's and the kubelet's connections both upgrade to this protocol.
    Passthrough(&'static str),
    /// A WebSocket that tunnels SPDY to the kubelet. Holds the `Sec-WebSocket-Accept` value.
    Tunnel(String),
}

pub(super) fn header_tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|token| !token.is_empty())
}

/// Whether the headers request a protocol upgrade.
pub(crate) fn is_asked(headers: &HeaderMap) -> bool {
    headers.contains_key(UPGRADE)
        || header_tokens(headers, &CONNECTION).any(|token| token.eq_ignore_ascii_case("upgrade"))
}

/// Removes the bearer token that a browser passes among the WebSocket subprotocols.
pub(crate) fn strip_token_subprotocol(headers: &mut HeaderMap) {
    let others = header_tokens(headers, &SEC_WEBSOCKET_PROTOCOL).filter(|token| !token.starts_with(TOKEN));
    let others = others.collect::<Vec<_>>().join(", ");
    headers.remove(SEC_WEBSOCKET_PROTOCOL);
    set_protocols(headers, SEC_WEBSOCKET_PROTOCOL, &others);
}

/// Sets the header `name` to `protocols`, unless that is empty.
fn set_protocols(headers: &mut HeaderMap, name: HeaderName, protocols: &str) {
    if let Ok(value) = HeaderValue::from_str(protocols)
        && !value.is_empty()
    {
        headers.insert(name, value);
    }
}

impl ProtocolUpgrade {
    /// Parses the upgrade that `request` asks for. Returns `None` for an ordinary request.
    ///
    /// # Errors
    /// Returns [`NodeError::Upgrade`] if the upgrade is invalid or unsupported.
    pub(super) fn from_request<B: http_body::Body>(request: &Request<B>) -> Result<Option<Self>, NodeError> {
        let headers = request.headers();
        if !is_asked(headers) {
            return Ok(None);
        }
        // An upgrade request must have no body, because the body would reach the kubelet as bytes of the
        // upgraded protocol.
        if !request.body().is_end_stream() {
            return Err(NodeError::Upgrade { why: "the request has a body" });
        }

        let requested: Vec<&str> = header_tokens(headers, &UPGRADE).collect();
        match requested.as_slice() {
            [protocol] if protocol.eq_ignore_ascii_case(SPDY) => Ok(Some(Self::Passthrough(SPDY))),
            [protocol] if protocol.eq_ignore_ascii_case(WEBSOCKET) => {
                Self::from_websocket_handshake(request.method(), headers).map(Some)
            }
            _ => Err(NodeError::Upgrade { why: "expected websocket or SPDY/3.1" }),
        }
    }

    fn from_websocket_handshake(method: &Method, headers: &HeaderMap) -> Result<Self, NodeError> {
        let key = match (headers.get(SEC_WEBSOCKET_VERSION), headers.get(SEC_WEBSOCKET_KEY)) {
            (Some(version), Some(key)) if version == "13" => key,
            _ => return Err(NodeError::Upgrade { why: "expected a WebSocket of version 13" }),
        };

        if *method == Method::GET && tunneled_protocols(headers).next().is_some() {
            Ok(Self::Tunnel(derive_accept_key(key.as_bytes())))
        } else {
            Ok(Self::Passthrough(WEBSOCKET))
        }
    }

    /// Returns the `Upgrade` header value for the request to the backend.
    pub(super) fn backend_protocol(&self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Passthrough(protocol) => protocol,
            Self::Tunnel(_) => SPDY,
        })
    }

    /// Turns a SPDY-over-WebSocket tunnel into a plain WebSocket upgrade, for a backend
    /// that handles the client's WebSocket itself.
    pub(super) fn without_tunnel(self) -> Self {
        match self {
            Self::Tunnel(_) => Self::Passthrough(WEBSOCKET),
            same @ Self::Passthrough(_) => same,
        }
    }

    /// Rewrites the client's upgrade request for the kubelet.
    pub(super) fn prepare(&self, parts: &mut Parts) {
        let headers = &mut parts.headers;
        match self {
            Self::Passthrough(_) => strip_token_subprotocol(headers),
            Self::Tunnel(_) => {
                let offered = tunneled_protocols(headers).collect::<Vec<_>>().join(", ");
                let websocket_headers = [
                    SEC_WEBSOCKET_KEY,
                    SEC_WEBSOCKET_VERSION,
                    SEC_WEBSOCKET_PROTOCOL,
                    SEC_WEBSOCKET_EXTENSIONS,
                ];
                for name in websocket_headers {
                    headers.remove(name);
                }
                parts.method = Method::POST;
                headers.insert(UPGRADE, HeaderValue::from_static(SPDY));
                headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
                set_protocols(headers, STREAM_PROTOCOL, &offered);
            }
        }
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    }

    /// Builds the 101 response for the client from the kubelet's response headers. Returns `None` if the
    /// kubelet did not switch to the expected protocol.
    pub(super) fn switching_response(&self, backend_headers: &HeaderMap) -> Option<Response<()>> {
        let expected = match self {
            Self::Passthrough(protocol) => protocol,
            Self::Tunnel(_) => SPDY,
        };
        let switched_to = header_tokens(backend_headers, &UPGRADE).next()?;
        if !switched_to.eq_ignore_ascii_case(expected) {
            return None;
        }

        let mut response = Response::new(());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        match self {
            Self::Passthrough(protocol) => {
                headers.insert(UPGRADE, HeaderValue::from_static(protocol));
                let chosen =
                    [SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_EXTENSIONS, STREAM_PROTOCOL];
                for name in chosen {
                    if let Some(value) = backend_headers.get(&name) {
                        headers.insert(name, value.clone());
                    }
                }
            }
            Self::Tunnel(accept) => {
                headers.insert(UPGRADE, HeaderValue::from_static(WEBSOCKET));
                headers.insert(SEC_WEBSOCKET_ACCEPT, HeaderValue::from_str(accept).ok()?);
                let chosen = backend_headers.get(STREAM_PROTOCOL)?.to_str().ok()?;
                let protocol = format!("{TUNNEL_PREFIX}{chosen}");
                headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_str(&protocol).ok()?);
            }
        }
        Some(response)
    }
}

/// Returns the SPDY stream protocols that a client offers as WebSocket subprotocols.
fn tunneled_protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    header_tokens(headers, &SEC_WEBSOCKET_PROTOCOL)
        .filter(|token| token.ends_with(TUNNEL_SUFFIX))
        .filter_map(|token| token.strip_prefix(TUNNEL_PREFIX))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::{Empty, Full};

    use super::*;

    fn request(headers: &[(&str, &str)]) -> Request<Empty<Bytes>> {
        let with =
            |builder: http::request::Builder, (name, value): &(&str, &str)| builder.header(*name, *value);
        headers.iter().fold(Request::get("/"), with).body(Empty::new()).unwrap()
    }

    const CONNECTION_UPGRADE: (&str, &str) = ("connection", "keep-alive, Upgrade");
    const WEBSOCKET_HEADERS: [(&str, &str); 2] =
        [("sec-websocket-version", "13"), ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")];

    fn rejection_reason(error: NodeError) -> &'static str {
        let NodeError::Upgrade { why } = error else { panic!("unexpected error: {error}") };
        why
    }

    #[test]
    fn security_upgrade_allows_only_websocket_and_spdy() {
        let check = |headers: &[(&str, &str)], expected| {
            let upgrade = ProtocolUpgrade::from_request(&request(headers)).map_err(rejection_reason);
            assert_eq!(upgrade, expected, "{headers:?}")
        };
        let unknown = || Err("expected websocket or SPDY/3.1");
        check(&[("connection", "keep-alive")], Ok(None));
        check(&[CONNECTION_UPGRADE, ("upgrade", "spdy/3.1")], Ok(Some(ProtocolUpgrade::Passthrough(SPDY))));
        check(
            &[CONNECTION_UPGRADE, ("upgrade", "websocket"), WEBSOCKET_HEADERS[0], WEBSOCKET_HEADERS[1]],
            Ok(Some(ProtocolUpgrade::Passthrough(WEBSOCKET))),
        );
        check(&[CONNECTION_UPGRADE, ("upgrade", "websocket")], Err("expected a WebSocket of version 13"));
        check(&[CONNECTION_UPGRADE, ("upgrade", "h2c")], unknown());
        check(
            &[
                CONNECTION_UPGRADE,
                ("upgrade", "websocket, SPDY/3.1"),
                WEBSOCKET_HEADERS[0],
                WEBSOCKET_HEADERS[1],
            ],
            unknown(),
        );
        check(&[CONNECTION_UPGRADE], unknown());
        let with_body =
            request(&[CONNECTION_UPGRADE, ("upgrade", "SPDY/3.1")]).map(|_| Full::<Bytes>::from("GET /"));
        let upgrade = ProtocolUpgrade::from_request(&with_body).map_err(rejection_reason);
        assert_eq!(upgrade, Err("the request has a body"));
    }

    #[test]
    fn security_upgrade_strips_bearer_token_subprotocol() {
        let offered = "base64url.bearer.authorization.k8s.io.c2VjcmV0, v5.channel.k8s.io";
        let headers = [
            CONNECTION_UPGRADE,
            ("upgrade", "websocket"),
            WEBSOCKET_HEADERS[0],
            WEBSOCKET_HEADERS[1],
            ("sec-websocket-protocol", offered),
        ];
        let request = request(&headers);
        let upgrade = ProtocolUpgrade::from_request(&request).unwrap().unwrap();
        let mut parts = request.into_parts().0;
        upgrade.prepare(&mut parts);
        assert_eq!(parts.headers["sec-websocket-protocol"], "v5.channel.k8s.io");
    }

    #[test]
    fn tunnel_upgrade_translates_websocket_handshake_to_spdy() {
        let offered = "SPDY/3.1+portforward.k8s.io, SPDY/3.1+other";
        let request = request(&[
            CONNECTION_UPGRADE,
            ("upgrade", "websocket"),
            WEBSOCKET_HEADERS[0],
            WEBSOCKET_HEADERS[1],
            ("sec-websocket-protocol", offered),
        ]);
        let upgrade = ProtocolUpgrade::from_request(&request).unwrap().unwrap();
        let mut parts = request.into_parts().0;
        upgrade.prepare(&mut parts);
        assert_eq!(
            (&parts.method, &parts.headers["upgrade"]),
            (&Method::POST, &HeaderValue::from_static(SPDY))
        );
        assert_eq!(parts.headers[STREAM_PROTOCOL], "portforward.k8s.io");
        assert!(!parts.headers.keys().any(|name| name.as_str().starts_with("sec-websocket")), "{parts:?}");
        let backend_headers = |upgrade: &'static str| {
            let headers = [(UPGRADE, upgrade), (STREAM_PROTOCOL, "portforward.k8s.io")];
            headers
                .into_iter()
                .map(|(name, value)| (name, HeaderValue::from_static(value)))
                .collect::<HeaderMap>()
        };
        let response = upgrade.switching_response(&backend_headers("SPDY/3.1")).unwrap();
        assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(response.headers()["sec-websocket-protocol"], "SPDY/3.1+portforward.k8s.io");
        assert!(
            upgrade.switching_response(&backend_headers("websocket")).is_none(),
            "the agent speaks something else"
        );
    }
}
