//! Logs and watches over a WebSocket, as browsers read them: a message for each piece, and nothing that the client says but its end means anything.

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
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::net::node::relay::linger;

/// Subprotocols, and how each makes a message of a piece. The first is also that of a client who names none.
type Protocols = &'static [(&'static str, fn(Bytes) -> Message)];

pub(super) const LOGS: Protocols = &[
    ("binary.k8s.io", Message::Binary),
    ("base64.binary.k8s.io", |piece| Message::text(BASE64_STANDARD.encode(piece))),
];
/// A watch is the same in whichever subprotocol: browsers name one only since they need it beside that of their token.
pub(super) const WATCHES: Protocols = &[(ANY, event)];
const ANY: &str = "*";

/// JSON is text; an event in protobuf needs no length before it here.
fn event(frame: Bytes) -> Message {
    match frame.first() {
        Some(b'{') => frame.clone().try_into().map_or(Message::Binary(frame), Message::Text),
        Some(0) if frame.len() > 4 => Message::Binary(frame.slice(4..)),
        _ => Message::Binary(frame),
    }
}

/// A connection that becomes a WebSocket.
pub(super) struct Socket {
    upgrade: OnUpgrade,
    protocol: Option<HeaderValue>,
    message: fn(Bytes) -> Message,
    accept: HeaderValue,
}

impl Socket {
    /// Takes the connection out of a request that offers it; what is left is an ordinary request.
    ///
    /// # Errors
    /// If something else than a WebSocket is wanted, or a subprotocol that is unknown.
    pub(super) fn take(parts: &mut Parts, protocols: Protocols) -> Result<Self> {
        let refused = |why: &str| Error::bad_request(format!("unable to upgrade: {why}"));
        let headers = &mut parts.headers;
        let is = |headers: &HeaderMap, name, value: &str| {
            headers
                .get(name)
                .is_some_and(|given: &HeaderValue| given.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
        };
        let is_socket = is(headers, UPGRADE, "websocket") && is(headers, SEC_WEBSOCKET_VERSION, "13");
        let key = headers.remove(SEC_WEBSOCKET_KEY).filter(|_| is_socket && parts.method == Method::GET);
        let key = key.ok_or_else(|| refused("expected a WebSocket of version 13"))?;
        let offered = headers.remove(SEC_WEBSOCKET_PROTOCOL);
        let offered = offered.as_ref().and_then(|offered| offered.to_str().ok()).unwrap_or_default();
        let mut names =
            offered.split(',').map(str::trim).filter(|name| !name.starts_with("base64url.bearer."));
        let find =
            |name: &str| protocols.iter().find(|(known, _)| name.is_empty() || [name, ANY].contains(known));
        let Some((name, message)) = names.find_map(|name| Some((name, find(name)?.1))) else {
            let known: Vec<&str> = protocols.iter().map(|(name, _)| *name).collect();
            return Err(refused(&format!("expected one of the subprotocols {}", known.join(", "))));
        };
        let protocol = HeaderValue::from_str(name).ok().filter(|name| !name.is_empty());
        [UPGRADE, CONNECTION, SEC_WEBSOCKET_VERSION].iter().for_each(|name| _ = headers.remove(name));
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        let upgrade = upgrade.ok_or_else(|| refused("this connection can't become something else"))?;
        let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(Error::internal)?;
        Ok(Self { upgrade, protocol, message, accept })
    }

    /// Sends `pieces` once the client has taken the answer.
    pub(super) fn send(self, pieces: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
        tokio::spawn(carry(self.upgrade, pieces.map(self.message)));
        let mut answer = Response::new(Body::empty());
        *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = answer.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, self.accept);
        if let Some(name) = self.protocol {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, name);
        }
        answer
    }
}

async fn carry(upgrade: OnUpgrade, messages: impl Stream<Item = Message> + Send) {
    let Ok(upgraded) = upgrade.await else { return };
    let mut socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, None).await;
    let (mut sink, mut heard) = (&mut socket).split();
    let mut messages = std::pin::pin!(messages);
    let tell = async {
        while let Some(message) = messages.next().await {
            if sink.send(message).await.is_err() {
                return;
            }
        }
        let _gone = sink.close().await;
    };
    tokio::select! {
        () = tell => {}
        () = async { while let Some(Ok(_)) = heard.next().await {} } => {}
    }
    drop((sink, heard));
    linger(socket.get_mut()).await;
}
