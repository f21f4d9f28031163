//! Relays a WebSocket from the page to a process in a container.
//!
//! Both sides speak the `channel.k8s.io` framing, in which a message's first byte is its stream.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use http::request::Parts;
use http::{Request, Response, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::body::{Body, full_body, to_json};
use crate::error::{ConsoleError, Result, invalid};
use crate::target::ResourceRef;

pub(crate) const MAX_TERMINALS: usize = 32;
const MAX_MESSAGE_BYTES: usize = 1 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Keeps load balancers in front of the API server from closing an idle terminal.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const SUBPROTOCOL: &str = "console";

// The numbers of the streams.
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
        ResourceRef::of::<Pod>().named(&self.namespace, &self.pod).object()?.request("exec", &query)
    }
}

/// A message on the status stream, in the form of a Kubernetes `Status`.
#[derive(Serialize)]
#[serde(tag = "status")]
enum SessionStatus {
    Failure { message: String },
}

/// The reason why a session failed. The page shows its text.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("the API server did not open the terminal in time")]
    TimedOut,
    #[error(transparent)]
    Exec(ConsoleError),
    #[error(transparent)]
    Relay(Box<tungstenite::Error>),
}

impl From<tungstenite::Error> for SessionError {
    fn from(error: tungstenite::Error) -> Self {
        Self::Relay(Box::new(error))
    }
}

/// Accepts a handshake that has passed the access checks, and runs the session in a task until either side closes.
pub(crate) fn accept(client: Client, mut head: Parts, permits: Arc<Semaphore>) -> Result<Response<Body>> {
    let query: Vec<u8> = percent_decode_str(head.uri.query().unwrap_or_default()).collect();
    let exec = serde_json::from_slice::<ExecRequest>(&query).map_err(invalid)?.to_api_request()?;

    let upgrade = head.extensions.remove::<OnUpgrade>();
    let (Some(key), Some(upgrade)) = (head.headers.get(header::SEC_WEBSOCKET_KEY), upgrade) else {
        return Err(invalid("a terminal needs a WebSocket, and a server that allows upgrades"));
    };
    let Ok(permit) = permits.try_acquire_owned() else {
        return Err(ConsoleError::Forbidden("too many terminals are open"));
    };

    // The upgrade completes only after the response has been sent.
    tokio::spawn(async move {
        let _permit = permit;
        // If it fails, there is no connection on which to report that.
        if let Ok(upgraded) = upgrade.await {
            run(&client, exec, upgraded).await;
        }
    });

    Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_PROTOCOL, SUBPROTOCOL)
        .header(header::SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()))
        .body(full_body(""))
        .map_err(invalid)
}

/// Runs a session, and reports its failure on the status stream.
///
/// The process is started only after the handshake, because a browser hides from its page why a handshake failed.
async fn run(client: &Client, exec: Request<Vec<u8>>, upgraded: Upgraded) {
    let limit = Some(MAX_MESSAGE_BYTES);
    let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
    let mut page = Socket::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await;

    // The last two writes fail if the page has already closed, and then nothing is left to tell.
    if let Err(error) = relay(client, exec, &mut page).await {
        let status = to_json(&SessionStatus::Failure { message: error.to_string() });
        let mut message = vec![STATUS];
        message.extend_from_slice(status.as_bytes());
        let _ = page.send(Message::binary(message)).await;
    }
    let _ = page.close(None).await;
}

/// Starts the process, and relays messages in both directions until either side closes.
async fn relay(client: &Client, exec: Request<Vec<u8>>, page: &mut Socket) -> Result<(), SessionError> {
    let process = match timeout(CONNECT_TIMEOUT, client.connect(exec)).await {
        Ok(Ok(connection)) => connection.into_stream(),
        Ok(Err(error)) => return Err(SessionError::Exec(error.into())),
        Err(_elapsed) => return Err(SessionError::TimedOut),
    };

    let (to_page, from_page) = page.split();
    let (to_process, from_process) = process.split();
    tokio::select! {
        biased;
        ended = relay_output(from_process, to_page) => ended,
        ended = relay_input(from_page, to_process) => ended,
    }
}

async fn relay_input(
    mut from_page: SplitStream<&mut Socket>,
    mut to_process: SplitSink<Socket, Message>,
) -> Result<(), SessionError> {
    loop {
        let Ok(received) = timeout(PING_INTERVAL, from_page.next()).await else {
            to_process.send(Message::Ping(Vec::new().into())).await?;
            continue;
        };

        match received {
            Some(Ok(Message::Binary(data))) if matches!(data.first(), Some(&(STDIN | RESIZE))) => {
                to_process.send(Message::Binary(data)).await?;
            }
            None | Some(Err(_) | Ok(Message::Close(_))) => {
                to_process.close().await?;
                return Ok(());
            }
            Some(Ok(_)) => {}
        }
    }
}

async fn relay_output(
    mut from_process: SplitStream<Socket>,
    mut to_page: SplitSink<&mut Socket, Message>,
) -> Result<(), SessionError> {
    // A read error is no failure: a kubelet may drop the connection after the status, without a closing handshake.
    while let Some(Ok(message)) = from_process.next().await {
        if message.is_binary() {
            to_page.send(message).await?;
        }
    }
    Ok(())
}
