//! HTTP connection upgrades.

use std::time::Duration;

use futures::SinkExt;
use http::header::{
    CONNECTION, CONTENT_LENGTH, HeaderName, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use super::Body;
use crate::{Error, Result};

/// The largest message a client may send, in bytes.
const MAX_MESSAGE: usize = 1 << 20;

/// How long a client may take to read the rest and hang up; a person may be paging through it.
pub(super) const LINGER: Duration = Duration::from_secs(3600);

/// The protocols of streams that a client of SPDY offers, and the one that was chosen.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// A connection that has become a WebSocket.
pub(super) type Socket = WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>;

/// What a connection can become.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    WebSocket,
    Spdy,
}

/// A way to speak that is offered at a path: over what, and its name there.
pub(super) type Spoken = (Transport, &'static str);

/// Whether the client wants its connection to become something else.
pub(super) fn is_asked(headers: &HeaderMap) -> bool {
    headers.contains_key(UPGRADE)
        || words(headers, &CONNECTION).any(|word| word.eq_ignore_ascii_case("upgrade"))
}

fn words<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|word| !word.is_empty())
}

/// The first protocol that the client names and that is `spoken` here.
///
/// # Errors
/// [`Error::Invalid`] if the request breaks one of the module's rules.
fn judge(method: &Method, headers: &HeaderMap, spoken: &[Spoken]) -> Result<Spoken> {
    let refused = |why: String| Err(Error::Invalid(format!("unable to upgrade: {why}")));
    let is = |name: &HeaderName, value: &str| headers.get(name).is_some_and(|given| given == value);
    if !words(headers, &CONNECTION).any(|word| word.eq_ignore_ascii_case("upgrade")) {
        return refused("the connection is not to be upgraded".into());
    }
    if headers.contains_key(TRANSFER_ENCODING)
        || (headers.contains_key(CONTENT_LENGTH) && !is(&CONTENT_LENGTH, "0"))
    {
        return refused("the request has a body".into());
    }
    let asked: Vec<String> = words(headers, &UPGRADE).map(str::to_ascii_lowercase).collect();
    let (transport, names) = match (asked.iter().map(String::as_str).collect::<Vec<_>>().as_slice(), method) {
        (["websocket"], &Method::GET)
            if headers.contains_key(SEC_WEBSOCKET_KEY) && is(&SEC_WEBSOCKET_VERSION, "13") =>
        {
            (Transport::WebSocket, &SEC_WEBSOCKET_PROTOCOL)
        }
        (["spdy/3.1"], _) if spoken.iter().any(|(over, _)| *over == Transport::Spdy) => {
            (Transport::Spdy, &STREAM_PROTOCOL)
        }
        _ => return refused("expected a WebSocket of version 13".into()),
    };
    let here = || spoken.iter().filter(|(over, _)| *over == transport);
    let mut offered = words(headers, names).peekable();
    // Who names none may mean a certain one.
    let nameless = here().find(|(_, known)| known.is_empty()).filter(|_| offered.peek().is_none());
    let chosen = offered.find_map(|name| here().find(|(_, known)| *known == name)).or(nameless);
    match chosen {
        Some(chosen) => Ok(*chosen),
        None => {
            let known: Vec<&str> = here().map(|(_, name)| *name).filter(|name| !name.is_empty()).collect();
            refused(format!("expected one of the subprotocols {}", known.join(", ")))
        }
    }
}

/// Agrees on one of the protocols that are `spoken` and makes the answer that turns the connection over to it.
///
/// # Errors
/// [`Error::Invalid`] if the request breaks one of the module's rules.
pub(super) fn accept(parts: &mut Parts, spoken: &[Spoken]) -> Result<(Spoken, OnUpgrade, Response<Body>)> {
    let (transport, name) = judge(&parts.method, &parts.headers, spoken)?;
    let upgrade = parts.extensions.remove::<OnUpgrade>();
    let upgrade = upgrade.ok_or_else(|| Error::Invalid("this connection can't be upgraded".into()))?;
    let mut response = Response::new(Empty::new().boxed_unsync());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let answer = response.headers_mut();
    answer.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    match transport {
        Transport::WebSocket => {
            let key = parts.headers.get(SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes).unwrap_or_default();
            let accept = HeaderValue::from_str(&derive_accept_key(key));
            answer.insert(UPGRADE, HeaderValue::from_static("websocket"));
            answer.insert(SEC_WEBSOCKET_ACCEPT, accept.map_err(|e| Error::Invalid(e.to_string()))?);
            if !name.is_empty() {
                answer.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(name));
            }
        }
        Transport::Spdy => {
            answer.insert(UPGRADE, HeaderValue::from_static("SPDY/3.1"));
            answer.insert(STREAM_PROTOCOL, HeaderValue::from_static(name));
        }
    }
    Ok(((transport, name), upgrade, response))
}

/// The WebSocket, once the client has taken the answer.
pub(super) async fn socket(upgrade: OnUpgrade) -> Result<Socket, hyper::Error> {
    let config =
        WebSocketConfig::default().max_message_size(Some(MAX_MESSAGE)).max_frame_size(Some(MAX_MESSAGE));
    Ok(WebSocketStream::from_raw_socket(TokioIo::new(upgrade.await?), Role::Server, Some(config)).await)
}

/// Ends a session as it should end: clients take any other code, or none, for a broken one.
///
/// The connection stays until the client hangs up. A socket that is closed answers the next ping with a reset, which drops all that the
/// client has not read yet.
pub(super) async fn close(mut socket: Socket) {
    let normally = CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() };
    let _gone = tokio::time::timeout(LINGER, async {
        // It fails where the client has closed first, and then the answer to that is flushed.
        let _ = socket.send(Message::Close(Some(normally))).await;
        let _ = socket.flush().await;
        let connection = socket.get_mut();
        connection.shutdown().await?;
        tokio::io::copy(connection, &mut tokio::io::sink()).await
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPOKEN: [Spoken; 3] =
        [(Transport::WebSocket, "v5"), (Transport::WebSocket, "v4"), (Transport::Spdy, "ports")];

    fn check(request: &str, expected: Result<Spoken, &str>) {
        let mut lines = request.lines();
        let method = lines.next().unwrap().parse().unwrap();
        let mut headers = HeaderMap::new();
        for (name, value) in lines.map(|line| line.split_once(": ").unwrap()) {
            headers.append(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        let judged = judge(&method, &headers, &SPOKEN).map_err(|error| error.to_string());
        let expected = expected.map_err(|why| format!("unable to upgrade: {why}"));
        assert_eq!(judged, expected, "{request}");
    }

    #[test]
    fn an_upgrade_is_judged_by_all_of_its_headers() {
        let socket = "GET\nconnection: keep-alive, Upgrade\nupgrade: WebSocket\nsec-websocket-key: x\nsec-websocket-version: 13";
        let spdy = "POST\nconnection: Upgrade\nupgrade: SPDY/3.1\ncontent-length: 0";
        check(&format!("{socket}\nsec-websocket-protocol: v9, v4, v5"), Ok((Transport::WebSocket, "v4")));
        check(
            &format!("{spdy}\nx-stream-protocol-version: none\nx-stream-protocol-version: ports"),
            Ok((Transport::Spdy, "ports")),
        );
        let no_socket = Err("expected a WebSocket of version 13");
        check("GET", Err("the connection is not to be upgraded"));
        check("GET\nupgrade: websocket", Err("the connection is not to be upgraded"));
        check("GET\nconnection: upgrade\nupgrade: h2c", no_socket);
        check(&socket.replace("GET", "POST"), no_socket);
        check(&socket.replace("13", "8"), no_socket);
        check(&format!("{socket}\nupgrade: SPDY/3.1"), no_socket);
        check(socket, Err("expected one of the subprotocols v5, v4"));
        check(&format!("{spdy}\nsec-websocket-protocol: v5"), Err("expected one of the subprotocols ports"));
        check(&format!("{spdy}\ntransfer-encoding: chunked"), Err("the request has a body"));
        check(&spdy.replace("length: 0", "length: 9"), Err("the request has a body"));
    }
}
