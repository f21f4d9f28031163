//! Handlers for the exec and attach endpoints.

mod process;
mod spdy;
mod websocket;

use std::path::PathBuf;
use std::sync::Arc;

use cri_client::internal::spdy::Session;
use futures::FutureExt;
use http::Response;
use http::request::Parts;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;

use super::channel::ChannelProtocol;
use super::route::ContainerPathParams;
use super::stream_limits::StreamPermit;
use super::upgrade::{self, UpgradeProtocol};
use super::{Body, attach, find};
use crate::{
    Error, Result,
    seam::{ContainerState, ExecRequest, ExecSession, Runtime},
};
use process::ExecSessionRelay;

/// Handles an exec or attach request with an upgrade response. A failure to start is reported over the
/// session like a process exit, because clients do not show the reason for a refused upgrade.
pub(super) async fn handle(
    runtime: &dyn Runtime,
    target: &ContainerPathParams,
    pod: Option<Arc<Pod>>,
    request: ExecRequest,
    parts: Parts,
    permit: StreamPermit,
) -> Result<Response<Body>> {
    let container = find::newest(runtime, target).await?;
    let is_attach = request.command.is_empty();
    let replay_log = match pod {
        Some(pod) if is_attach => attach::stdin_once_log_path(&pod, target, &container),
        _ => None,
    };

    // A client that gets the log replayed may also attach after the container has exited.
    let allow_exited = replay_log.is_some();
    match container.state {
        ContainerState::Running => {}
        ContainerState::Exited if allow_exited => {}
        _ => return Err(Error::Conflict(format!("container {:?} is not running", target.container))),
    }

    let (pending, response) = accept(parts, &request)?;
    let session = if is_attach {
        attach::open_session(runtime, &container, request, allow_exited).await
    } else {
        runtime.exec(&container.id, request).await
    };
    pending.start(session, replay_log, permit);
    Ok(response)
}

/// A negotiated upgrade that is waiting for its exec or attach session.
pub(super) struct PendingUpgrade {
    upgrade: OnUpgrade,
    protocol: ChannelProtocol,
    transport: Transport,
}

enum Transport {
    WebSocket,
    /// SPDY, with the streams that the client must open.
    Spdy(spdy::ExpectedSpdyStreams),
}

pub(super) fn accept(mut parts: Parts, request: &ExecRequest) -> Result<(PendingUpgrade, Response<Body>)> {
    let upgrade::Accepted { subprotocol, upgrade, response } =
        upgrade::accept(&mut parts, &ChannelProtocol::SUPPORTED)?;
    let protocol =
        ChannelProtocol::from_name(subprotocol.name).ok_or(Error::Unsupported("this subprotocol"))?;
    let transport = match subprotocol.transport {
        UpgradeProtocol::Spdy => Transport::Spdy(spdy::expected_streams(request)),
        UpgradeProtocol::WebSocket => Transport::WebSocket,
    };
    Ok((PendingUpgrade { upgrade, protocol, transport }, response))
}

impl PendingUpgrade {
    /// Spawns a task that serves the session.
    pub(super) fn start(
        self,
        session: Result<ExecSession>,
        replay_log: Option<PathBuf>,
        permit: StreamPermit,
    ) {
        let process = ExecSessionRelay {
            protocol: self.protocol,
            session: session.unwrap_or_else(failed_session),
            replay_log,
        };
        tokio::spawn(async move {
            if let Err(error) = serve(self.upgrade, self.transport, process).await {
                tracing::debug!(%error, "streaming connection failed before it started");
            }
            drop(permit);
        });
    }
}

/// Serves a session until it ends. Fails only if the connection is not upgraded.
async fn serve(upgrade: OnUpgrade, transport: Transport, process: ExecSessionRelay) -> hyper::Result<()> {
    match transport {
        Transport::WebSocket => {
            let socket = upgrade::into_websocket(upgrade).await?;
            websocket::serve(socket, process).boxed().await;
        }
        Transport::Spdy(expected) => {
            let connection = TokioIo::new(upgrade.await?);
            spdy::serve(Session::server(connection), expected, process).boxed().await;
        }
    }
    Ok(())
}

/// Returns a session without streams that only reports `error`.
fn failed_session(error: Error) -> ExecSession {
    let exit = std::future::ready(Err(error)).boxed();
    ExecSession { stdin: None, stdout: None, stderr: None, resize: None, exit }
}
