//! The streaming server of a CRI runtime: an RPC prepares a session, and its client opens the URL that it gets.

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

use super::{Body, attach, exec, forward, status_of, text};
use crate::seam::{ContainerId, ExecRequest, PodRef, Runtime, SandboxId};
use crate::{Error, Result};

/// How long a URL is valid, and how long a connection may take until its upgrade.
const VALID: Duration = Duration::from_secs(60);
/// Bytes of sessions that are prepared and not opened yet.
const MAX_PREPARED: usize = 16 << 20;
/// Connections before their upgrade; others wait.
const CONNECTIONS: usize = 256;

/// A session that waits for its client.
pub(crate) enum Prepared {
    /// An empty command attaches.
    Exec(ContainerId, ExecRequest),
    /// The ports are for a WebSocket; over SPDY each stream names its own.
    Forward(SandboxId, PodRef, Vec<u16>),
}

impl Prepared {
    /// About how many bytes it holds.
    fn size(&self) -> usize {
        1024 + match self {
            Self::Exec(_, request) => {
                request.command.iter().map(|word| size_of::<String>() + word.len()).sum()
            }
            Self::Forward(.., ports) => size_of_val(ports.as_slice()),
        }
    }
}

/// Anybody on the machine can connect: the URL is the credential.
pub(crate) struct StreamingServer {
    runtime: Arc<dyn Runtime>,
    address: SocketAddr,
    /// By path.
    prepared: Mutex<BTreeMap<String, (Instant, Prepared)>>,
}

impl StreamingServer {
    pub(crate) fn new(runtime: Arc<dyn Runtime>, address: SocketAddr) -> Self {
        Self { runtime, address, prepared: Mutex::default() }
    }

    /// The URL that opens `session`, once.
    pub(crate) fn prepare(&self, session: Prepared) -> Result<String> {
        let unavailable =
            |reason: &str| Error::Unavailable { what: "streaming server", reason: reason.into() };
        let token = ring::rand::generate::<[u8; 16]>(&ring::rand::SystemRandom::new());
        let token = BASE64_URL_SAFE_NO_PAD.encode(token.map_err(|_| unavailable("no randomness"))?.expose());
        let path = match &session {
            Prepared::Exec(_, request) if request.command.is_empty() => format!("/attach/{token}"),
            Prepared::Exec(..) => format!("/exec/{token}"),
            Prepared::Forward(..) => format!("/portforward/{token}"),
        };
        let mut prepared = self.prepared.lock();
        prepared.retain(|_, (since, _)| since.elapsed() < VALID);
        if prepared.values().map(|(_, session)| session.size()).sum::<usize>() >= MAX_PREPARED {
            return Err(unavailable("too many sessions were prepared and not opened"));
        }
        prepared.insert(path.clone(), (Instant::now(), session));
        Ok(format!("http://{}{path}", self.address))
    }

    fn take(&self, path: &str) -> Option<Prepared> {
        let (since, session) = self.prepared.lock().remove(path)?;
        (since.elapsed() < VALID).then_some(session)
    }

    /// Does not return.
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < CONNECTIONS => match accepted {
                    Ok((stream, _)) => drop(connections.spawn(self.clone().connection(stream))),
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept a streaming connection");
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// Ends with the upgrade: the session is a task of its own.
    async fn connection(self: Arc<Self>, stream: TcpStream) {
        // With Nagle's algorithm typing only lags.
        let _slower = stream.set_nodelay(true);
        let service = hyper::service::service_fn(move |request: Request<_>| {
            let (server, parts) = (self.clone(), request.into_parts().0);
            async move { Ok::<_, Infallible>(server.open(parts).await.unwrap_or_else(|error| refusal(&error))) }
        });
        let connection =
            http1::Builder::new().serve_connection(TokioIo::new(stream), service).with_upgrades();
        let _gone = tokio::time::timeout(VALID, connection).await;
    }

    async fn open(&self, parts: Parts) -> Result<Response<Body>> {
        let runtime = &self.runtime;
        match self.take(parts.uri.path()).ok_or_else(|| Error::not_found("session", parts.uri.path()))? {
            Prepared::Exec(id, request) => {
                let (session, response) = exec::accept(parts, &request)?;
                let opened = match request.command.is_empty() {
                    true => runtime.attach(&id, request).await.map(attach::ends_well),
                    false => runtime.exec(&id, request).await,
                };
                session.start(opened, None);
                Ok(response)
            }
            Prepared::Forward(sandbox, pod, ports) => forward::start(
                forward::Target { runtime: runtime.clone(), sandbox, pod },
                || Ok(ports),
                parts,
            ),
        }
    }
}

fn refusal(error: &Error) -> Response<Body> {
    let mut response = text(status_of(error), &error.to_string());
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fake::FakeRuntime;

    #[tokio::test(start_paused = true)]
    async fn a_url_is_valid_once_and_for_a_minute() {
        let runtime = Arc::new(FakeRuntime::new(crate::Clock::system(), Vec::new()));
        let server = StreamingServer::new(runtime, "127.0.0.1:1".parse().unwrap());
        let prepare = |bytes| {
            let request = ExecRequest { command: vec!["x".repeat(bytes)], ..ExecRequest::default() };
            let url = server.prepare(Prepared::Exec(ContainerId::default(), request));
            url.map(|url| url.replace("http://127.0.0.1:1", ""))
        };
        let (used, late) = (prepare(1).unwrap(), prepare(MAX_PREPARED).unwrap());
        assert!(server.take(&used).is_some() && server.take(&used).is_none());
        assert!(prepare(1).is_err(), "it is full");
        tokio::time::sleep(VALID).await;
        assert!(server.take(&late).is_none() && prepare(1).is_ok());
    }
}
