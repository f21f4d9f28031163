//! A connection of HTTP/2 that is made anew when it has ended.
//!
//! A general client hands each request through three tasks and a dozen layers, which cost more than the rest of a transaction. Here whoever
//! calls opens the stream himself.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use parking_lot::Mutex;
use tonic::Status;
use tonic::codegen::http::Request;

use super::crowd::Crowd;
use super::dialer::Dialer;

/// How often a connection that is waited on is asked whether it is alive, and how long it may take to say so. etcd hangs up on clients that
/// ask more often than every 5 s, or while they wait for nothing.
const ALIVE: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(10)];
/// Bytes that may come of one answer before somebody reads them. Watches that are not read hold up nothing else.
const WINDOW: u32 = 2 * 1024 * 1024;
const ALL_WINDOWS: u32 = 1 << 30;

/// An attempt to connect, which all share who wait for it.
type Attempt = Shared<BoxFuture<'static, Result<Connection, Status>>>;

#[derive(Clone)]
struct Connection {
    sender: SendRequest<Bytes>,
    waiting: Waiting,
}

/// Whoever holds one waits for an answer.
pub(super) type Waiting = Arc<()>;

/// See the module.
pub(in crate::etcd) struct Line {
    pub(super) dialer: Dialer,
    pub(super) crowd: Crowd,
    attempt: Mutex<Option<Attempt>>,
}

/// A call that has begun.
pub(super) struct Call {
    pub(super) answer: ResponseFuture,
    pub(super) body: SendStream<Bytes>,
    pub(super) waiting: Waiting,
}

impl Line {
    /// One that connects when it is first used.
    pub(super) fn new(dialer: Dialer) -> Self {
        Self { dialer, crowd: Crowd::default(), attempt: Mutex::default() }
    }

    /// Waits until there is a connection.
    pub(super) async fn connected(&self) -> Result<(), Status> {
        self.ready().await.map(drop)
    }

    /// Sends the head of a request.
    pub(super) async fn begin(&self, mut head: Request<()>) -> Result<Call, Status> {
        *head.uri_mut() = self.dialer.address(head.uri())?;
        let Connection { mut sender, waiting } = self.ready().await?;
        let (answer, body) = sender.send_request(head, false).map_err(broken)?;
        Ok(Call { answer, body, waiting })
    }

    /// Nothing was sent on a connection that is found to have ended, so another one is tried at once.
    async fn ready(&self) -> Result<Connection, Status> {
        let mut ended: Option<Attempt> = None;
        loop {
            let attempt = self.attempt(ended.as_ref());
            let Connection { sender, waiting } = attempt.clone().await?;
            match sender.ready().await {
                Ok(sender) => return Ok(Connection { sender, waiting }),
                Err(error) if ended.is_some() => return Err(broken(error)),
                Err(_) => ended = Some(attempt),
            }
        }
    }

    /// The attempt that counts, which is a new one after one that has failed or `ended`.
    fn attempt(&self, ended: Option<&Attempt>) -> Attempt {
        let mut last = self.attempt.lock();
        last.take_if(|last| last.peek().is_some_and(Result::is_err) || ended.is_some_and(|e| e.ptr_eq(last)));
        last.get_or_insert_with(|| connect(self.dialer.clone(), self.crowd.clone()).boxed().shared()).clone()
    }
}

async fn connect(dialer: Dialer, crowd: Crowd) -> Result<Connection, Status> {
    let stream = dialer.connect().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut settings = Builder::new();
    settings.initial_window_size(WINDOW).initial_connection_window_size(ALL_WINDOWS).enable_push(false);
    // Until the server has said how many it takes.
    settings.initial_max_send_streams(100);
    let (sender, mut connection) = settings.handshake(stream).await.map_err(broken)?;
    let (waiting, pings) = (Waiting::default(), connection.ping_pong());
    let connection = tokio::spawn(crowd.follow(connection).map(drop));
    if let Some(pings) = pings {
        let silence = silence(pings, Arc::clone(&waiting));
        let end = connection.abort_handle();
        tokio::spawn(async move {
            tokio::select! {
                _ = connection => {}
                () = silence => end.abort(),
            }
        });
    }
    Ok(Connection { sender, waiting })
}

/// Waits until the other side does not answer any more.
async fn silence(mut pings: PingPong, waiting: Waiting) {
    /// The line's own, and this one.
    const IDLE: usize = 2;
    loop {
        tokio::time::sleep(ALIVE[0]).await;
        if Arc::strong_count(&waiting) > IDLE
            && !matches!(tokio::time::timeout(ALIVE[1], pings.ping(Ping::opaque())).await, Ok(Ok(_)))
        {
            return;
        }
    }
}

/// What it means to a caller that a connection or a stream has ended.
pub(super) fn broken(error: h2::Error) -> Status {
    Status::unavailable(error.to_string())
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.dialer.fmt(f)
    }
}
