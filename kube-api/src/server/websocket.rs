//! Streams logs and watches over a WebSocket, for browsers. Each chunk becomes one message, and client
//! messages other than close are ignored.

use std::pin::pin;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::{SinkExt, Stream, StreamExt};
use http::header::{
    CONNECTION, HeaderMap, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use kube_api_http::body::Body;
use kube_api_schema::error::{Error, Result};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use crate::net::node::relay::linger;
use crate::net::tenant_memory::Reservation;

/// A WebSocket subprotocol, and the way in which it turns a chunk into a message.
pub(super) struct Subprotocol {
    name: &'static str,
    encode: fn(Bytes) -> Message,
}

/// The subprotocols of logs. The first is the default for a client that names none.
pub(super) const LOGS: &[Subprotocol] = &[
    Subprotocol { name: "binary.k8s.io", encode: Message::Binary },
    Subprotocol {
        name: "base64.binary.k8s.io",
        encode: |chunk| Message::text(BASE64_STANDARD.encode(chunk)),
    },
];

/// Watches accept any subprotocol. Browsers only name one because they need it next to the bearer token
/// subprotocol.
pub(super) const WATCHES: &[Subprotocol] =
    &[Subprotocol { name: ANY_SUBPROTOCOL, encode: watch_event_message }];

const ANY_SUBPROTOCOL: &str = "*";
/// The prefix of the subprotocol that carries a browser's bearer token. It must never be echoed.
const BEARER_TOKEN_PREFIX: &str = "base64url.bearer.";
/// The size of the length that precedes a protobuf watch event, in bytes.
const LENGTH_PREFIX_BYTES: usize = 4;

/// Whether a request asks for a WebSocket. `Connection: upgrade` alone does not, since some proxies add it to
/// every request.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// A pending upgrade of a connection to a WebSocket.
pub(super) struct WebSocketUpgrade {
    upgrade: OnUpgrade,
    /// The chosen subprotocol, unless the client named none.
    protocol: Option<HeaderValue>,
    encode_message: fn(Bytes) -> Message,
    /// The value of the `Sec-WebSocket-Accept` header.
    accept: HeaderValue,
    /// The stream's memory, which must last as long as the socket and not just the 101 response.
    reservation: Option<Reservation>,
}

impl WebSocketUpgrade {
    /// Extracts the WebSocket upgrade from a request, leaving an ordinary request.
    ///
    /// # Errors
    /// Fails if the request is not a WebSocket upgrade or offers none of the `supported` subprotocols.
    pub(super) fn take(parts: &mut Parts, supported: &[Subprotocol]) -> Result<Self> {
        let headers = &mut parts.headers;
        let is_handshake = parts.method == Method::GET
            && is_requested(headers)
            && headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
        let key = match headers.remove(SEC_WEBSOCKET_KEY) {
            Some(key) if is_handshake => key,
            _ => return Err(upgrade_error("expected a WebSocket of version 13")),
        };

        let offered = headers.remove(SEC_WEBSOCKET_PROTOCOL);
        let offered = offered.as_ref().and_then(|offered| offered.to_str().ok()).unwrap_or_default();
        let (name, subprotocol) = choose_subprotocol(offered, supported)?;
        let protocol = if name.is_empty() { None } else { HeaderValue::from_str(name).ok() };

        for name in [UPGRADE, CONNECTION, SEC_WEBSOCKET_VERSION] {
            headers.remove(name);
        }
        let Some(upgrade) = parts.extensions.remove::<OnUpgrade>() else {
            return Err(upgrade_error("this connection can't become something else"));
        };

        let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(Error::internal)?;
        let reservation = parts.extensions.remove();
        Ok(Self { upgrade, protocol, encode_message: subprotocol.encode, accept, reservation })
    }

    /// Returns the 101 response, and streams `chunks` once the upgrade completes.
    pub(super) fn send(self, chunks: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
        // The upgrade completes only after the response has been sent, so a task has to wait for it.
        let messages = chunks.map(self.encode_message);
        tokio::spawn(async move {
            let _reservation = self.reservation;
            stream_messages(self.upgrade, messages).await;
        });

        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, self.accept);
        if let Some(name) = self.protocol {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, name);
        }
        response
    }
}

/// Returns the first name in the `offered` list that is supported, and its subprotocol. An empty name gets the
/// default.
fn choose_subprotocol<'a>(
    offered: &'a str,
    supported: &'a [Subprotocol],
) -> Result<(&'a str, &'a Subprotocol)> {
    for name in offered.split(',').map(str::trim) {
        if name.starts_with(BEARER_TOKEN_PREFIX) {
            continue;
        }
        for subprotocol in supported {
            if name.is_empty() || subprotocol.name == name || subprotocol.name == ANY_SUBPROTOCOL {
                return Ok((name, subprotocol));
            }
        }
    }

    let names: Vec<&str> = supported.iter().map(|subprotocol| subprotocol.name).collect();
    Err(upgrade_error(&format!("expected one of the subprotocols {}", names.join(", "))))
}

fn upgrade_error(reason: &str) -> Error {
    Error::bad_request(format!("unable to upgrade: {reason}"))
}

/// Sends JSON events as text messages, and protobuf events as binary messages without their length prefix.
fn watch_event_message(frame: Bytes) -> Message {
    // A frame does not say its format, so its first byte decides. JSON starts with a brace, and the big-endian length
    // of a protobuf event below 16 MiB with a zero.
    match frame.first() {
        Some(b'{') => match Utf8Bytes::try_from(frame.clone()) {
            Ok(text) => Message::Text(text),
            Err(_) => Message::Binary(frame),
        },
        Some(0) if frame.len() > LENGTH_PREFIX_BYTES => Message::Binary(frame.slice(LENGTH_PREFIX_BYTES..)),
        _ => Message::Binary(frame),
    }
}

/// Sends the messages over the upgraded connection, until they end or the client goes away.
async fn stream_messages(upgrade: OnUpgrade, messages: impl Stream<Item = Message> + Send) {
    let upgraded = match upgrade.await {
        Ok(upgraded) => upgraded,
        Err(error) => {
            tracing::debug!(%error, "failed to upgrade a connection to a WebSocket");
            return;
        }
    };
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, None).await;
    let (mut sink, mut incoming) = (&mut socket).split();

    let mut messages = pin!(messages);
    let send_all = async {
        while let Some(message) = messages.next().await {
            if sink.send(message).await.is_err() {
                return;
            }
        }
        // Everything is sent, so it does not matter if the client has gone before the close frame.
        let _ = sink.close().await;
    };

    // Reading notices a client that closes the socket while there is nothing to send.
    let wait_for_close = async { while let Some(Ok(_)) = incoming.next().await {} };
    tokio::select! {
        () = send_all => {}
        () = wait_for_close => {}
    }

    drop(sink);
    drop(incoming);
    linger(socket.get_mut()).await;
}
