//! Exec and attach.

mod process;
mod socket;
mod streams;

use std::path::PathBuf;
use std::sync::Arc;

use cri_client::streaming::spdy::Session;
use futures::FutureExt;
use http::Response;
use http::request::Parts;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;

use super::channel::Protocol;
use super::route::Place;
use super::upgrade::{self, Transport};
use super::{Body, attach, find};
use crate::seam::{ContainerState, ExecRequest, ExecSession, Runtime};
use crate::{Error, Result};
use process::Process;

/// Answers with the upgrade. What cannot be run is told over the session, as a process's end is: of a refused upgrade clients show no reason.
pub(super) async fn answer(
    runtime: &dyn Runtime,
    at: &Place,
    pod: Option<Arc<Pod>>,
    request: ExecRequest,
    parts: Parts,
) -> Result<Response<Body>> {
    let container = find::newest(runtime, at).await?;
    let attaches = request.command.is_empty();
    let unseen = pod.filter(|_| attaches).and_then(|pod| attach::log_of_once(&pod, at, &container));
    if container.state != ContainerState::Running
        && (unseen.is_none() || container.state != ContainerState::Exited)
    {
        return Err(Error::Conflict(format!("container {:?} is not running", at.container)));
    }
    let (session, response) = accept(parts, &request)?;
    let opened = match attaches {
        true => attach::join(runtime, &container, request, unseen.is_some()).await,
        false => runtime.exec(&container.id, request).await,
    };
    session.start(opened, unseen);
    Ok(response)
}

/// An upgrade that is agreed on, and waits for its process.
pub(super) struct Accepted {
    upgrade: OnUpgrade,
    protocol: Protocol,
    /// `None` over a WebSocket.
    streams: Option<streams::Expected>,
}

pub(super) fn accept(mut parts: Parts, request: &ExecRequest) -> Result<(Accepted, Response<Body>)> {
    let ((transport, name), upgrade, response) = upgrade::accept(&mut parts, &Protocol::SPOKEN)?;
    let protocol = Protocol::named(name).ok_or(Error::Unsupported("this subprotocol"))?;
    let streams = (transport == Transport::Spdy).then(|| streams::expected(request));
    Ok((Accepted { upgrade, protocol, streams }, response))
}

impl Accepted {
    /// Serves the session in a task of its own.
    pub(super) fn start(self, session: Result<ExecSession>, unseen: Option<PathBuf>) {
        let process = Process { protocol: self.protocol, session: session.unwrap_or_else(failed), unseen };
        tokio::spawn(serve(self.upgrade, self.streams, process));
    }
}

async fn serve(upgrade: OnUpgrade, streams: Option<streams::Expected>, process: Process) {
    let served = match streams {
        None => upgrade::socket(upgrade).await.map(|socket| socket::serve(socket, process).boxed()),
        Some(expected) => upgrade.await.map(|connection| {
            streams::serve(Session::server(TokioIo::new(connection)), expected, process).boxed()
        }),
    };
    match served {
        Ok(serving) => serving.await,
        Err(error) => tracing::debug!(%error, "streaming connection failed before it started"),
    }
}

/// A session that only says why there is none.
fn failed(error: Error) -> ExecSession {
    let exit = std::future::ready(Err(error)).boxed();
    ExecSession { stdin: None, stdout: None, stderr: None, resize: None, exit }
}
