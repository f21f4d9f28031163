//! The requests and connections that mistakes consist of.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::join_all;
use http::{Method, StatusCode};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use super::client::{Call, Client, JSON, Refusal};
use crate::network::address;

/// The port on the LAN of a server that accepts connections and never answers.
pub(super) const SILENT_PORT: u16 = 5000;
/// A client's pause after a refusal. Without one, a test on few cores would measure its own load.
const RETRY_DELAY: Duration = Duration::from_millis(20);

pub(super) enum Action {
    /// Sends `count` requests over several connections.
    Send { call: Call, count: usize, connections: usize },
    /// Sends requests whose responses are never read, and goes on to the next action.
    Open { call: Call, count: usize },
    /// Writes to the ingress over many connections that stay open, and goes on to the next action.
    Visit { text: String, count: usize },
    /// Gives the cluster time to act on an object.
    Pause,
}

impl Action {
    pub(super) fn create(path: &str, object: &Value) -> Self {
        Self::create_many(path, object, 1)
    }

    /// The object's name must contain `{n}` if `count` is above 1.
    pub(super) fn create_many(path: &str, object: &Value, count: usize) -> Self {
        let call =
            Call { method: Method::POST, path: path.into(), media_type: JSON, body: object.to_string() };
        Self::Send { call, count, connections: count.min(8) }
    }

    pub(super) fn repeat(call: Call, connections: usize) -> Self {
        Self::Send { call, count: usize::MAX, connections }
    }
}

/// The responses to one mistake's requests, by status.
#[derive(Debug, Default)]
pub(super) struct Responses(Mutex<BTreeMap<Option<StatusCode>, Tally>>);

#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) count: usize,
    /// The start of the latest message.
    pub(super) message: String,
}

impl Responses {
    pub(super) fn by_status(&self) -> BTreeMap<Option<StatusCode>, Tally> {
        self.0.lock().unwrap().clone()
    }

    fn record<T>(&self, result: &Result<T, Refusal>) {
        let (status, message) = match result {
            Ok(_) => (Some(StatusCode::OK), ""),
            Err(refusal) => (refusal.status, refusal.message.as_str()),
        };
        let mut by_status = self.0.lock().unwrap();
        let tally = by_status.entry(status).or_default();
        tally.count += 1;
        tally.message = message[..message.floor_char_boundary(400)].to_owned();
    }
}

/// Performs the actions in order, and then keeps their connections open.
pub(super) async fn perform(client: &Client, actions: &[Action], responses: &Responses) {
    let mut unread = Vec::new();
    let mut visitors = Vec::new();

    for action in actions {
        match action {
            Action::Send { call, count, connections } => {
                let next = Cell::new(0);
                join_all((0..*connections).map(|_| send(client, call, &next, *count, responses))).await;
            }
            Action::Open { call, count } => {
                for number in 0..*count {
                    let response = client.open(call, number).await;
                    responses.record(&response);
                    unread.push(response);
                }
            }
            Action::Visit { text, count } => {
                for _ in 0..*count {
                    // The ingress may refuse or close a connection to protect itself.
                    let Ok(mut stream) = TcpStream::connect((address("one"), 80)).await else { continue };
                    let _ = stream.write_all(text.as_bytes()).await;
                    visitors.push(stream);
                }
            }
            Action::Pause => sleep(Duration::from_secs(4)).await,
        }
    }
    pending().await
}

async fn send(client: &Client, call: &Call, next: &Cell<usize>, count: usize, responses: &Responses) {
    while next.get() < count {
        let result = client.call(call, next.replace(next.get() + 1)).await;
        responses.record(&result);
        if result.is_err() {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Stands for a registry, webhook or backend that hangs.
pub(super) async fn serve_silently() {
    let listener = TcpListener::bind(("0.0.0.0", SILENT_PORT)).await.unwrap();
    let mut connections = Vec::new();
    loop {
        connections.push(listener.accept().await.unwrap());
    }
}
