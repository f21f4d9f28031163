//! Requests to turn a connection into something else: what is asked, what is passed on, and whether the agent has agreed.

use http::header::{
    CONNECTION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT,
    SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

const WEBSOCKET: &str = "websocket";
const SPDY: &str = "SPDY/3.1";

/// The protocols of streams that a client of SPDY offers, and the one that was chosen.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");
/// The subprotocol that a browser hides a bearer token in.
pub(crate) const TOKEN: &str = "base64url.bearer.authorization.k8s.io.";
/// What the subprotocol of a WebSocket that carries SPDY begins and ends with.
const TUNNEL: (&str, &str) = ("SPDY/3.1+", ".k8s.io");

/// What a client wants its connection to become.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Upgrade {
    /// The same that the agent's connection becomes.
    Same(&'static str),
    /// A WebSocket whose messages are the bytes of SPDY, which is what the agent speaks. The accepting key.
    Tunnel(String),
}

pub(super) fn words<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|word| !word.is_empty())
}

/// Whether a request asks for anything of that kind.
pub(crate) fn is_asked(headers: &HeaderMap) -> bool {
    headers.contains_key(UPGRADE)
        || words(headers, &CONNECTION).any(|word| word.eq_ignore_ascii_case("upgrade"))
}

/// Takes out the token that a browser hides among the subprotocols of a WebSocket.
pub(crate) fn drop_token(headers: &mut HeaderMap) {
    let others = words(headers, &SEC_WEBSOCKET_PROTOCOL).filter(|word| !word.starts_with(TOKEN));
    let others = others.collect::<Vec<_>>().join(", ");
    headers.remove(SEC_WEBSOCKET_PROTOCOL);
    offer(headers, SEC_WEBSOCKET_PROTOCOL, &others);
}

/// Offers protocols, if there are any.
fn offer(headers: &mut HeaderMap, name: HeaderName, protocols: &str) {
    if let Ok(value) = HeaderValue::from_str(protocols)
        && !value.is_empty()
    {
        headers.insert(name, value);
    }
}

impl Upgrade {
    /// What the client of `request` wants; `None` for an ordinary request.
    ///
    /// # Errors
    /// Why it can't have that.
    pub(super) fn of<B: http_body::Body>(request: &Request<B>) -> Result<Option<Self>, &'static str> {
        let headers = request.headers();
        if !is_asked(headers) {
            return Ok(None);
        }
        // What follows the head would reach the agent as part of another protocol.
        if !request.body().is_end_stream() {
            return Err("the request has a body");
        }
        let asked: Vec<&str> = words(headers, &UPGRADE).collect();
        match asked.as_slice() {
            [one] if one.eq_ignore_ascii_case(SPDY) => Ok(Some(Self::Same(SPDY))),
            [one] if one.eq_ignore_ascii_case(WEBSOCKET) => {
                let is_known = headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
                let key = headers.get(SEC_WEBSOCKET_KEY).filter(|_| is_known);
                let key = key.ok_or("expected a WebSocket of version 13")?;
                let is_tunnel = request.method() == Method::GET && tunnelled(headers).next().is_some();
                Ok(Some(match is_tunnel {
                    true => Self::Tunnel(derive_accept_key(key.as_bytes())),
                    false => Self::Same(WEBSOCKET),
                }))
            }
            _ => Err("expected websocket or SPDY/3.1"),
        }
    }

    /// The protocol, for the request.
    pub(super) fn name(&self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Same(protocol) => protocol,
            Self::Tunnel(_) => SPDY,
        })
    }

    /// The same for something that is no agent, and speaks to the client itself.
    pub(super) fn direct(self) -> Self {
        match self {
            Self::Tunnel(_) => Self::Same(WEBSOCKET),
            same @ Self::Same(_) => same,
        }
    }

    /// Makes the client's request the agent's.
    pub(super) fn prepare(&self, parts: &mut Parts) {
        let headers = &mut parts.headers;
        match self {
            Self::Same(_) => drop_token(headers),
            Self::Tunnel(_) => {
                let offered = tunnelled(headers).collect::<Vec<_>>().join(", ");
                let of_socket = [
                    SEC_WEBSOCKET_KEY,
                    SEC_WEBSOCKET_VERSION,
                    SEC_WEBSOCKET_PROTOCOL,
                    SEC_WEBSOCKET_EXTENSIONS,
                ];
                for name in of_socket {
                    headers.remove(name);
                }
                parts.method = Method::POST;
                headers.insert(UPGRADE, HeaderValue::from_static(SPDY));
                headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
                offer(headers, STREAM_PROTOCOL, &offered);
            }
        }
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    }

    /// The answer that turns the client's connection over, once the agent has turned its own; `None` if it has not.
    pub(super) fn agreed(&self, agent: &HeaderMap) -> Option<Response<()>> {
        let expected = match self {
            Self::Same(protocol) => protocol,
            Self::Tunnel(_) => SPDY,
        };
        words(agent, &UPGRADE).next().filter(|protocol| protocol.eq_ignore_ascii_case(expected))?;
        let mut answer = Response::new(());
        *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = answer.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        match self {
            Self::Same(protocol) => {
                headers.insert(UPGRADE, HeaderValue::from_static(protocol));
                let chosen =
                    [SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_EXTENSIONS, STREAM_PROTOCOL];
                for name in chosen {
                    agent.get(&name).map(|value| headers.insert(name, value.clone()));
                }
            }
            Self::Tunnel(accept) => {
                headers.insert(UPGRADE, HeaderValue::from_static(WEBSOCKET));
                headers.insert(SEC_WEBSOCKET_ACCEPT, HeaderValue::from_str(accept).ok()?);
                let protocol = format!("{}{}", TUNNEL.0, agent.get(STREAM_PROTOCOL)?.to_str().ok()?);
                headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_str(&protocol).ok()?);
            }
        }
        Some(answer)
    }
}

/// The protocols of SPDY's streams that a client offers inside a WebSocket.
fn tunnelled(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    words(headers, &SEC_WEBSOCKET_PROTOCOL)
        .filter(|word| word.ends_with(TUNNEL.1))
        .filter_map(|word| word.strip_prefix(TUNNEL.0))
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

    const ASKS: (&str, &str) = ("connection", "keep-alive, Upgrade");
    const SOCKET: [(&str, &str); 2] =
        [("sec-websocket-version", "13"), ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")];

    #[test]
    fn security_05_only_known_protocols_are_passed_on() {
        let check = |headers: &[(&str, &str)], expected| {
            assert_eq!(Upgrade::of(&request(headers)), expected, "{headers:?}")
        };
        let unknown = || Err("expected websocket or SPDY/3.1");
        check(&[("connection", "keep-alive")], Ok(None));
        check(&[ASKS, ("upgrade", "spdy/3.1")], Ok(Some(Upgrade::Same(SPDY))));
        check(&[ASKS, ("upgrade", "websocket"), SOCKET[0], SOCKET[1]], Ok(Some(Upgrade::Same(WEBSOCKET))));
        check(&[ASKS, ("upgrade", "websocket")], Err("expected a WebSocket of version 13"));
        check(&[ASKS, ("upgrade", "h2c")], unknown());
        check(&[ASKS, ("upgrade", "websocket, SPDY/3.1"), SOCKET[0], SOCKET[1]], unknown());
        check(&[ASKS], unknown());
        let with_body = request(&[ASKS, ("upgrade", "SPDY/3.1")]).map(|_| Full::<Bytes>::from("GET /"));
        assert_eq!(Upgrade::of(&with_body), Err("the request has a body"));
    }

    #[test]
    fn security_05_a_token_among_the_subprotocols_stays_behind() {
        let offered = "base64url.bearer.authorization.k8s.io.c2VjcmV0, v5.channel.k8s.io";
        let headers =
            [ASKS, ("upgrade", "websocket"), SOCKET[0], SOCKET[1], ("sec-websocket-protocol", offered)];
        let request = request(&headers);
        let upgrade = Upgrade::of(&request).unwrap().unwrap();
        let mut parts = request.into_parts().0;
        upgrade.prepare(&mut parts);
        assert_eq!(parts.headers["sec-websocket-protocol"], "v5.channel.k8s.io");
    }

    #[test]
    fn a_tunnel_is_a_websocket_to_the_client_and_spdy_to_the_agent() {
        let offered = "SPDY/3.1+portforward.k8s.io, SPDY/3.1+other";
        let request = request(&[
            ASKS,
            ("upgrade", "websocket"),
            SOCKET[0],
            SOCKET[1],
            ("sec-websocket-protocol", offered),
        ]);
        let upgrade = Upgrade::of(&request).unwrap().unwrap();
        let mut parts = request.into_parts().0;
        upgrade.prepare(&mut parts);
        assert_eq!(
            (&parts.method, &parts.headers["upgrade"]),
            (&Method::POST, &HeaderValue::from_static(SPDY))
        );
        assert_eq!(parts.headers[STREAM_PROTOCOL], "portforward.k8s.io");
        assert!(!parts.headers.keys().any(|name| name.as_str().starts_with("sec-websocket")), "{parts:?}");
        let agent = |upgrade: &'static str| {
            let headers = [(UPGRADE, upgrade), (STREAM_PROTOCOL, "portforward.k8s.io")];
            headers
                .into_iter()
                .map(|(name, value)| (name, HeaderValue::from_static(value)))
                .collect::<HeaderMap>()
        };
        let answer = upgrade.agreed(&agent("SPDY/3.1")).unwrap();
        assert_eq!(answer.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(answer.headers()["sec-websocket-protocol"], "SPDY/3.1+portforward.k8s.io");
        assert!(upgrade.agreed(&agent("websocket")).is_none(), "the agent speaks something else");
    }
}
