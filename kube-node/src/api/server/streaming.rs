//! The streaming server of a CRI runtime. An Exec, Attach or PortForward RPC prepares a session and returns a
//! URL, which the client then opens.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::header::{CONNECTION, HeaderValue};
use http::request::Parts;
use http::{Request, Response};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::stream_limits::StreamPermit;
use super::{Body, attach, error_status_code, exec, forward, text};
use crate::{
    Error, Result,
    seam::{ContainerId, ExecRequest, PodRef, Runtime, SandboxId},
};

/// How long a streaming URL stays valid, and how long a connection may take to upgrade.
const URL_TTL: Duration = Duration::from_secs(60);
/// The maximum total size, in bytes, of sessions that are prepared but not yet opened.
const MAX_PREPARED_BYTES: usize = 16 << 20;
/// The maximum number of connections that have not upgraded yet. Further clients wait.
const MAX_CONNECTIONS: usize = 256;

/// A prepared streaming session that is waiting for its client.
pub(crate) enum PendingStreamingSession {
    /// An exec session, or an attach session if the command is empty.
    Exec(ContainerId, ExecRequest),
    /// Port forwarding. The port list applies to WebSocket; over SPDY each stream carries its own port.
    PortForward(SandboxId, PodRef, Vec<u16>),
}

impl PendingStreamingSession {
    /// Returns the approximate memory size of a prepared streaming session in bytes.
    fn size(&self) -> usize {
        const FIXED_BYTES: usize = 1024;

        let variable_bytes: usize = match self {
            Self::Exec(_, request) => {
                request.command.iter().map(|word| size_of::<String>() + word.len()).sum()
            }
            Self::PortForward(.., ports) => size_of_val(ports.as_slice()),
        };
        FIXED_BYTES + variable_bytes
    }
}

/// Serves prepared sessions. Any local process can connect, so the URL's token is the credential.
pub(crate) struct StreamingServer {
    runtime: Arc<dyn Runtime>,
    address: SocketAddr,
    /// The prepared sessions, by URL path.
    prepared: Mutex<BTreeMap<String, PreparedSession>>,
}

struct PreparedSession {
    session: PendingStreamingSession,
    prepared_at: Instant,
}

impl PreparedSession {
    fn is_expired(&self) -> bool {
        self.prepared_at.elapsed() >= URL_TTL
    }
}

impl StreamingServer {
    pub(crate) fn new(runtime: Arc<dyn Runtime>, address: SocketAddr) -> Self {
        Self { runtime, address, prepared: Mutex::default() }
    }

    /// Registers `session` and returns a single-use URL that opens it.
    pub(crate) fn prepare(&self, session: PendingStreamingSession) -> Result<String> {
        let token = random_token()?;
        let path = match &session {
            PendingStreamingSession::Exec(_, request) if request.command.is_empty() => {
                format!("/attach/{token}")
            }
            PendingStreamingSession::Exec(..) => format!("/exec/{token}"),
            PendingStreamingSession::PortForward(..) => format!("/portforward/{token}"),
        };

        // No timer removes the sessions that were never opened, so they are dropped here.
        let mut prepared = self.prepared.lock();
        prepared.retain(|_, entry| !entry.is_expired());

        let prepared_bytes: usize = prepared.values().map(|entry| entry.session.size()).sum();
        if prepared_bytes >= MAX_PREPARED_BYTES {
            return Err(unavailable("too many sessions were prepared and not opened"));
        }
        prepared.insert(path.clone(), PreparedSession { session, prepared_at: Instant::now() });
        Ok(format!("http://{}{path}", self.address))
    }

    fn take(&self, path: &str) -> Option<PendingStreamingSession> {
        let entry = self.prepared.lock().remove(path)?;
        if entry.is_expired() { None } else { Some(entry.session) }
    }

    /// Accepts and serves connections. Never returns.
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, _)) => {
                        connections.spawn(self.clone().serve_connection(stream));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a streaming connection; retrying in a second");
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// Serves a connection until it upgrades. The session then runs in its own task.
    async fn serve_connection(self: Arc<Self>, stream: TcpStream) {
        // Ignore a failure to set `TCP_NODELAY`: Nagle's algorithm only adds latency to interactive input.
        let _ignored = stream.set_nodelay(true);
        let service = hyper::service::service_fn(move |request: Request<_>| {
            let server = self.clone();
            let parts = request.into_parts().0;
            async move {
                Ok::<_, Infallible>(server.open(parts).await.unwrap_or_else(|error| error_response(&error)))
            }
        });
        let connection =
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).with_upgrades();
        let _gone = tokio::time::timeout(URL_TTL, connection).await;
    }

    async fn open(&self, parts: Parts) -> Result<Response<Body>> {
        let runtime = &self.runtime;
        match self.take(parts.uri.path()).ok_or_else(|| Error::not_found("session", parts.uri.path()))? {
            PendingStreamingSession::Exec(id, request) => {
                let (pending, response) = exec::accept(parts, &request)?;
                let session = if request.command.is_empty() {
                    runtime.attach(&id, request).await.map(attach::ignore_exit_code)
                } else {
                    runtime.exec(&id, request).await
                };
                pending.start(session, None, StreamPermit::default());
                Ok(response)
            }
            PendingStreamingSession::PortForward(sandbox, pod, ports) => forward::start(
                forward::PortForwardTarget { runtime: runtime.clone(), sandbox, pod },
                || Ok(ports),
                parts,
                StreamPermit::default(),
            ),
        }
    }
}

/// Returns 128 random bits in a form that is safe in a URL path.
fn random_token() -> Result<String> {
    // ring's error has no details to keep.
    let random = ring::rand::generate::<[u8; 16]>(&ring::rand::SystemRandom::new())
        .map_err(|_| unavailable("no randomness"))?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(random.expose()))
}

fn unavailable(reason: &str) -> Error {
    Error::Unavailable { what: "streaming server", reason: reason.to_owned() }
}

fn error_response(error: &Error) -> Response<Body> {
    let mut response = text(error_status_code(error), &error.to_string());
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fake::FakeRuntime;

    #[tokio::test(start_paused = true)]
    async fn streaming_url_is_single_use_and_expires() {
        let runtime = Arc::new(FakeRuntime::new(crate::Clock::system(), Vec::new()));
        let server = StreamingServer::new(runtime, "127.0.0.1:1".parse().unwrap());
        let prepare = |bytes| {
            let request = ExecRequest { command: vec!["x".repeat(bytes)], ..ExecRequest::default() };
            let url = server.prepare(PendingStreamingSession::Exec(ContainerId::default(), request));
            url.map(|url| url.replace("http://127.0.0.1:1", ""))
        };
        let used = prepare(1).unwrap();
        let late = prepare(MAX_PREPARED_BYTES).unwrap();
        assert!(server.take(&used).is_some() && server.take(&used).is_none());
        assert!(prepare(1).is_err(), "it is full");
        tokio::time::sleep(URL_TTL).await;
        assert!(server.take(&late).is_none() && prepare(1).is_ok());
    }
}
