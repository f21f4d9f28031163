//! Relays a WebSocket from the page to a process in a container.
//!
//! Both sides speak the `channel.k8s.io` framing, in which a message's first byte is its stream.

use std::sync::Arc;
use std::time::Duration;

use futures::{SinkExt, StreamExt};
use http::request::Parts;
use http::{Request, Response, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use kube::Client;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::body::{Body, full_body};
use crate::error::{ConsoleError, Result, invalid};
use crate::target::ResourceRef;

pub(crate) const MAX_TERMINALS: usize = 32;
const MAX_MESSAGE_BYTES: usize = 1 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Keeps load balancers in front of the API server from closing an idle terminal.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const SUBPROTOCOL: &str = "console";
const STDIN: u8 = 0;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// The query of the handshake, as percent-encoded JSON.
#[derive(Deserialize)]
struct ExecRequest {
    namespace: String,
    pod: String,
    container: String,
    command: Vec<String>,
}

impl ExecRequest {
    fn to_api_request(&self) -> Result<Request<Vec<u8>>> {
        let mut query =
            vec![("container", &*self.container), ("stdin", "true"), ("stdout", "true"), ("tty", "true")];
        query.extend(self.command.iter().map(|word| ("command", word.as_str())));
        ResourceRef::new("", "v1", "pods").named(&self.namespace, &self.pod).object()?.request("exec", &query)
    }
}

/// Accepts a handshake that has passed the access checks, and runs the session in a task until either side closes.
pub(crate) fn accept(client: Client, mut head: Parts, slots: Arc<Semaphore>) -> Result<Response<Body>> {
    let query = Vec::from_iter(percent_decode_str(head.uri.query().unwrap_or_default()));
    let exec = serde_json::from_slice::<ExecRequest>(&query).map_err(invalid)?.to_api_request()?;
    let (Some(key), Some(upgrade)) =
        (head.headers.get(header::SEC_WEBSOCKET_KEY), head.extensions.remove::<OnUpgrade>())
    else {
        return Err(invalid("a terminal needs a WebSocket, and a server that allows upgrades"));
    };
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_PROTOCOL, SUBPROTOCOL)
        .header(header::SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()));
    let slot =
        slots.try_acquire_owned().map_err(|_| ConsoleError::Forbidden("too many terminals are open"))?;
    tokio::spawn(async move {
        let _slot = slot;
        if let Ok(upgraded) = upgrade.await {
            let limit = Some(MAX_MESSAGE_BYTES);
            let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
            run(
                &client,
                exec,
                Socket::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await,
            )
            .await;
        }
    });
    response.body(full_body("")).map_err(invalid)
}

/// Connects only after the handshake, because a browser hides from its page why a handshake failed.
async fn run(client: &Client, exec: Request<Vec<u8>>, mut page: Socket) {
    let failure = match tokio::time::timeout(CONNECT_TIMEOUT, client.connect(exec)).await {
        Ok(Ok(connection)) => relay(&mut page, connection.into_stream()).await.err().map(|it| it.to_string()),
        Ok(Err(error)) => Some(ConsoleError::from(error).to_string()),
        Err(_) => Some("the API server did not open the terminal in time".to_owned()),
    };
    if let Some(message) = failure {
        let status = json!({"status": "Failure", "message": message}).to_string();
        let _unless_closed = page.send(Message::binary([&[STATUS][..], status.as_bytes()].concat())).await;
    }
    let _unless_closed = page.close(None).await;
}

async fn relay(page: &mut Socket, process: Socket) -> Result<(), Box<Error>> {
    let (mut to_page, mut from_page) = page.split();
    let (mut to_process, mut from_process) = process.split();
    let input = async {
        loop {
            match tokio::time::timeout(PING_INTERVAL, from_page.next()).await {
                Ok(Some(Ok(Message::Binary(data)))) if matches!(data.first(), Some(&(STDIN | RESIZE))) => {
                    to_process.send(Message::Binary(data)).await?;
                }
                Ok(None | Some(Err(_) | Ok(Message::Close(_)))) => return to_process.close().await,
                Ok(Some(Ok(_))) => {}
                Err(_) => to_process.send(Message::Ping(Vec::new().into())).await?,
            }
        }
    };
    let output = async {
        // A kubelet may drop the connection after the status, without a closing handshake.
        while let Some(Ok(message)) = from_process.next().await {
            if message.is_binary() {
                to_page.send(message).await?;
            }
        }
        Ok::<(), Error>(())
    };
    tokio::select! {
        biased;
        ended = output => Ok(ended?),
        ended = input => Ok(ended?),
    }
}
