//! HTTP connection upgrades.

use std::time::Duration;

use bytes::Bytes;
use futures::{Sink, SinkExt, stream};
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
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use super::Body;
use crate::{Error, Result};

/// The largest message a client may send, in bytes, as upstream. Some clients send a whole file in one.
const MAX_MESSAGE_SIZE: usize = 32 << 20;
/// The size of a WebSocket's read buffer, in bytes. tungstenite zeroes it for each read, even one that finds nothing.
const READ_BUFFER_SIZE: usize = 64 << 10;

/// How long a client may take to read the remaining output and close the connection. It is long because a
/// user may be reading in a pager.
pub(super) const LINGER: Duration = Duration::from_secs(3600);

/// How long a process or a forwarded port has to consume what a client sent before it disconnected. Some clients,
/// such as Ansible's `k8s_cp`, disconnect right after their last write.
pub(super) const INPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The header in which a SPDY client offers stream protocols, and the server returns the chosen one.
const STREAM_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// An upgraded WebSocket connection.
pub(super) type UpgradedWebSocket = WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>;

/// The protocol that a connection can be upgraded to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpgradeProtocol {
    WebSocket,
    Spdy,
}

/// A subprotocol that an endpoint supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Subprotocol {
    pub(super) transport: UpgradeProtocol,
    /// The name that clients offer. It is empty for the default, which clients get if they offer none.
    pub(super) name: &'static str,
}

impl Subprotocol {
    pub(super) const fn websocket(name: &'static str) -> Self {
        Self { transport: UpgradeProtocol::WebSocket, name }
    }

    pub(super) const fn spdy(name: &'static str) -> Self {
        Self { transport: UpgradeProtocol::Spdy, name }
    }
}

/// An upgrade request that was accepted.
pub(super) struct Accepted {
    pub(super) subprotocol: Subprotocol,
    /// Resolves to the connection once `response` has been sent.
    pub(super) upgrade: OnUpgrade,
    pub(super) response: Response<Body>,
}

/// Returns whether the request asks for a connection upgrade.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.contains_key(UPGRADE)
        || header_tokens(headers, &CONNECTION).any(|token| token.eq_ignore_ascii_case("upgrade"))
}

fn header_tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|token| !token.is_empty())
}

/// Validates an upgrade request, and returns the first offered subprotocol that is `supported`.
///
/// # Errors
/// [`Error::Invalid`] if the request is not a valid upgrade request or offers no supported subprotocol.
fn negotiate(method: &Method, headers: &HeaderMap, supported: &[Subprotocol]) -> Result<Subprotocol> {
    if !header_tokens(headers, &CONNECTION).any(|token| token.eq_ignore_ascii_case("upgrade")) {
        return Err(refusal("the connection is not to be upgraded"));
    }
    let has_length = headers.get(CONTENT_LENGTH).is_some_and(|length| length != "0");
    if has_length || headers.contains_key(TRANSFER_ENCODING) {
        return Err(refusal("the request has a body"));
    }

    let supports_spdy = supported.iter().any(|known| known.transport == UpgradeProtocol::Spdy);
    let requested: Vec<&str> = header_tokens(headers, &UPGRADE).collect();
    let (transport, offer_header) = match requested.as_slice() {
        [only] if only.eq_ignore_ascii_case("websocket") && is_websocket_handshake(method, headers) => {
            (UpgradeProtocol::WebSocket, SEC_WEBSOCKET_PROTOCOL)
        }
        [only] if only.eq_ignore_ascii_case("spdy/3.1") && supports_spdy => {
            (UpgradeProtocol::Spdy, STREAM_PROTOCOL)
        }
        _ => return Err(refusal("expected a WebSocket of version 13")),
    };

    // A client that offers no subprotocol gets the unnamed default, if the endpoint has one.
    let mut offered: Vec<&str> = header_tokens(headers, &offer_header).collect();
    if offered.is_empty() {
        offered.push("");
    }
    for name in offered {
        if let Some(chosen) =
            supported.iter().find(|known| known.transport == transport && known.name == name)
        {
            return Ok(*chosen);
        }
    }

    let names: Vec<&str> = supported
        .iter()
        .filter(|known| known.transport == transport && !known.name.is_empty())
        .map(|known| known.name)
        .collect();
    Err(refusal(&format!("expected one of the subprotocols {}", names.join(", "))))
}

fn is_websocket_handshake(method: &Method, headers: &HeaderMap) -> bool {
    *method == Method::GET
        && headers.contains_key(SEC_WEBSOCKET_KEY)
        && headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13")
}

fn refusal(reason: &str) -> Error {
    Error::Invalid(format!("unable to upgrade: {reason}"))
}

/// Negotiates one of the `supported` subprotocols and builds the 101 Switching Protocols response.
///
/// # Errors
/// [`Error::Invalid`] if negotiation fails or the connection cannot be upgraded.
pub(super) fn accept(parts: &mut Parts, supported: &[Subprotocol]) -> Result<Accepted> {
    let subprotocol = negotiate(&parts.method, &parts.headers, supported)?;
    let Some(upgrade) = parts.extensions.remove::<OnUpgrade>() else {
        return Err(Error::Invalid("this connection can't be upgraded".into()));
    };

    let Subprotocol { transport, name } = subprotocol;
    let mut response = Response::new(Empty::new().boxed_unsync());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    match transport {
        UpgradeProtocol::WebSocket => {
            let key = parts.headers.get(SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes).unwrap_or_default();
            let accept = HeaderValue::from_str(&derive_accept_key(key));
            headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(SEC_WEBSOCKET_ACCEPT, accept.map_err(|e| Error::Invalid(e.to_string()))?);
            if !name.is_empty() {
                headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(name));
            }
        }
        UpgradeProtocol::Spdy => {
            headers.insert(UPGRADE, HeaderValue::from_static("SPDY/3.1"));
            headers.insert(STREAM_PROTOCOL, HeaderValue::from_static(name));
        }
    }
    Ok(Accepted { subprotocol, upgrade, response })
}

/// Waits for the upgrade to complete and returns the WebSocket.
pub(super) async fn into_websocket(upgrade: OnUpgrade) -> Result<UpgradedWebSocket, hyper::Error> {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_SIZE)
        .max_message_size(Some(MAX_MESSAGE_SIZE))
        .max_frame_size(Some(MAX_MESSAGE_SIZE));
    Ok(WebSocketStream::from_raw_socket(TokioIo::new(upgrade.await?), Role::Server, Some(config)).await)
}

/// Sends messages until the queue closes or the client disconnects. Flushes only when the queue is empty.
pub(super) async fn send_queued(
    mut sink: impl Sink<Message> + Unpin,
    mut queue: mpsc::Receiver<Bytes>,
    encode: impl Fn(Bytes) -> Message,
) {
    let mut messages = stream::poll_fn(|cx| queue.poll_recv(cx).map(|next| next.map(&encode).map(Ok)));
    let _gone = sink.send_all(&mut messages).await;
}

/// Closes a WebSocket with the normal close code. Clients treat any other code, or none, as a broken session.
///
/// The connection stays open until the client closes it. A closed socket would answer the next ping with a
/// TCP reset, which discards everything the client has not read yet.
pub(super) async fn close(mut socket: UpgradedWebSocket) {
    let normal_close = CloseFrame { code: CloseCode::Normal, reason: Utf8Bytes::default() };
    let _gone = tokio::time::timeout(LINGER, async {
        // Sending fails if the client closed first. The flush then sends the reply to its close frame.
        let _ = socket.send(Message::Close(Some(normal_close))).await;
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

    const SUPPORTED: [Subprotocol; 3] =
        [Subprotocol::websocket("v5"), Subprotocol::websocket("v4"), Subprotocol::spdy("ports")];

    fn check(request: &str, expected: Result<Subprotocol, &str>) {
        let mut lines = request.lines();
        let method = lines.next().unwrap().parse().unwrap();
        let mut headers = HeaderMap::new();
        for (name, value) in lines.map(|line| line.split_once(": ").unwrap()) {
            headers.append(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        let negotiated = negotiate(&method, &headers, &SUPPORTED).map_err(|error| error.to_string());
        let expected = expected.map_err(|reason| format!("unable to upgrade: {reason}"));
        assert_eq!(negotiated, expected, "{request}");
    }

    #[test]
    fn upgrade_negotiation_validates_all_headers() {
        let socket = "GET\nconnection: keep-alive, Upgrade\nupgrade: WebSocket\nsec-websocket-key: x\nsec-websocket-version: 13";
        let spdy = "POST\nconnection: Upgrade\nupgrade: SPDY/3.1\ncontent-length: 0";
        check(&format!("{socket}\nsec-websocket-protocol: v9, v4, v5"), Ok(Subprotocol::websocket("v4")));
        check(
            &format!("{spdy}\nx-stream-protocol-version: none\nx-stream-protocol-version: ports"),
            Ok(Subprotocol::spdy("ports")),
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
