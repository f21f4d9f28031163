//! Streams logs and watches over a WebSocket, for browsers. Each chunk becomes one message, and client
//! messages other than close are ignored.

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
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::net::node::relay::linger;
use crate::net::tenant_memory::Reservation;

/// Subprotocols with their chunk encoders. The first is the default for a client that names none.
type Subprotocols = &'static [(&'static str, fn(Bytes) -> Message)];

pub(super) const LOGS: Subprotocols = &[
    ("binary.k8s.io", Message::Binary),
    ("base64.binary.k8s.io", |piece| Message::text(BASE64_STANDARD.encode(piece))),
];
/// Watches accept any subprotocol. Browsers only name one because they need it next to the bearer token
/// subprotocol.
pub(super) const WATCHES: Subprotocols = &[(ANY_SUBPROTOCOL, watch_event_message)];
const ANY_SUBPROTOCOL: &str = "*";

/// Sends JSON events as text messages, and protobuf events as binary messages without their length prefix.
fn watch_event_message(frame: Bytes) -> Message {
    match frame.first() {
        Some(b'{') => frame.clone().try_into().map_or(Message::Binary(frame), Message::Text),
        Some(0) if frame.len() > 4 => Message::Binary(frame.slice(4..)),
        _ => Message::Binary(frame),
    }
}

/// Whether a request asks for a WebSocket. `Connection: upgrade` alone does not, since some proxies add it to
/// every request.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// A pending upgrade of a connection to a WebSocket.
pub(super) struct WebSocketUpgrade {
    upgrade: OnUpgrade,
    protocol: Option<HeaderValue>,
    encode_message: fn(Bytes) -> Message,
    accept: HeaderValue,
    reservation: Option<Reservation>,
}

impl WebSocketUpgrade {
    /// Extracts the WebSocket upgrade from a request, leaving an ordinary request.
    ///
    /// # Errors
    /// Fails if the request is not a WebSocket upgrade or offers no supported subprotocol.
    pub(super) fn take(parts: &mut Parts, protocols: Subprotocols) -> Result<Self> {
        let upgrade_error = |reason: &str| Error::bad_request(format!("unable to upgrade: {reason}"));
        let headers = &mut parts.headers;
        let is = |headers: &HeaderMap, name, value: &str| {
            headers
                .get(name)
                .is_some_and(|given: &HeaderValue| given.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
        };
        let is_socket = is(headers, UPGRADE, "websocket") && is(headers, SEC_WEBSOCKET_VERSION, "13");
        let key = headers.remove(SEC_WEBSOCKET_KEY).filter(|_| is_socket && parts.method == Method::GET);
        let key = key.ok_or_else(|| upgrade_error("expected a WebSocket of version 13"))?;
        let offered = headers.remove(SEC_WEBSOCKET_PROTOCOL);
        let offered = offered.as_ref().and_then(|offered| offered.to_str().ok()).unwrap_or_default();
        let mut names =
            offered.split(',').map(str::trim).filter(|name| !name.starts_with("base64url.bearer."));
        let find = |name: &str| {
            protocols
                .iter()
                .find(|(supported, _)| name.is_empty() || [name, ANY_SUBPROTOCOL].contains(supported))
        };
        let Some((name, message)) = names.find_map(|name| Some((name, find(name)?.1))) else {
            let supported: Vec<&str> = protocols.iter().map(|(name, _)| *name).collect();
            return Err(upgrade_error(&format!("expected one of the subprotocols {}", supported.join(", "))));
        };
        let protocol = HeaderValue::from_str(name).ok().filter(|name| !name.is_empty());
        [UPGRADE, CONNECTION, SEC_WEBSOCKET_VERSION].iter().for_each(|name| _ = headers.remove(name));
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        let upgrade = upgrade.ok_or_else(|| upgrade_error("this connection can't become something else"))?;
        let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(Error::internal)?;
        Ok(Self {
            upgrade,
            protocol,
            encode_message: message,
            accept,
            reservation: parts.extensions.remove(),
        })
    }

    /// Returns the 101 response, and streams `chunks` once the upgrade completes.
    pub(super) fn send(self, chunks: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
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

async fn stream_messages(upgrade: OnUpgrade, messages: impl Stream<Item = Message> + Send) {
    let Ok(upgraded) = upgrade.await else { return };
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, None).await;
    let (mut sink, mut incoming) = (&mut socket).split();
    let mut messages = std::pin::pin!(messages);
    let send_all = async {
        while let Some(message) = messages.next().await {
            if sink.send(message).await.is_err() {
                return;
            }
        }
        let _gone = sink.close().await;
    };
    tokio::select! {
        () = send_all => {}
        () = async { while let Some(Ok(_)) = incoming.next().await {} } => {}
    }
    drop((sink, incoming));
    linger(socket.get_mut()).await;
}
