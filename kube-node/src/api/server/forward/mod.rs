//! The port-forward endpoint, over SPDY or WebSocket.

mod pairs;
mod spdy;
mod tunnel;
mod websocket;

use std::fmt::Display;
use std::sync::Arc;

use cri_client::internal::spdy::Session;
use futures::FutureExt;
use http::Response;
use http::request::Parts;
use hyper_util::rt::TokioIo;

use super::Body;
use super::channel::ChannelProtocol;
use super::route::PodPathParams;
use super::stream_limits::StreamPermit;
use super::upgrade::{self, Subprotocol, UpgradeProtocol};
use crate::{
    Error, Result,
    seam::{DuplexStream, PodRef, Runtime, SandboxFilter, SandboxId, SandboxState},
};

/// The WebSocket subprotocol whose messages carry a SPDY session, which kubectl uses.
const SPDY_TUNNEL: &str = "SPDY/3.1+portforward.k8s.io";

const SUBPROTOCOLS: [Subprotocol; 5] = [
    (UpgradeProtocol::WebSocket, SPDY_TUNNEL),
    (UpgradeProtocol::Spdy, "portforward.k8s.io"),
    (UpgradeProtocol::WebSocket, "v4.channel.k8s.io"),
    (UpgradeProtocol::WebSocket, "v4.base64.channel.k8s.io"),
    (UpgradeProtocol::WebSocket, ""),
];

/// Handles a port-forward request with an upgrade response. A refused connection is reported over the
/// session, which stays open.
pub(super) async fn handle(
    runtime: Arc<dyn Runtime>,
    pod_path: &PodPathParams,
    parameters: &[(String, String)],
    parts: Parts,
    permit: StreamPermit,
) -> Result<Response<Body>> {
    start(
        PortForwardTarget::find(runtime, pod_path).await?,
        || websocket::parse_ports(parameters),
        parts,
        permit,
    )
}

/// Returns the upgrade response, and spawns a task that serves the session.
pub(super) fn start(
    target: PortForwardTarget,
    ports: impl FnOnce() -> Result<Vec<u16>>,
    mut parts: Parts,
    permit: StreamPermit,
) -> Result<Response<Body>> {
    let ((transport, name), upgrade, response) = upgrade::accept(&mut parts, &SUBPROTOCOLS)?;
    // Over SPDY, each stream carries its port in a header.
    let channels = match ChannelProtocol::from_name(name).filter(|_| transport == UpgradeProtocol::WebSocket)
    {
        Some(protocol) => Some((protocol, websocket::check_port_count(ports()?)?)),
        None => None,
    };
    tokio::spawn(async move {
        let served = match channels {
            Some((protocol, ports)) => upgrade::into_websocket(upgrade)
                .await
                .map(|socket| websocket::serve(socket, protocol, target, ports).boxed()),
            None if name == SPDY_TUNNEL => {
                upgrade::into_websocket(upgrade).await.map(|socket| tunnel::serve(socket, target).boxed())
            }
            None => upgrade
                .await
                .map(|connection| spdy::serve(Session::server(TokioIo::new(connection)), target).boxed()),
        };
        match served {
            Ok(serving) => serving.await,
            Err(error) => tracing::debug!(%error, "port-forward connection failed before it started"),
        }
        drop(permit);
    });
    Ok(response)
}

/// The pod sandbox whose ports are forwarded.
#[derive(Clone)]
pub(super) struct PortForwardTarget {
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) sandbox: SandboxId,
    pub(super) pod: PodRef,
}

impl PortForwardTarget {
    /// Finds the pod's ready sandbox. If several pods have the same name, picks the newest.
    async fn find(runtime: Arc<dyn Runtime>, pod_path: &PodPathParams) -> Result<Self> {
        let ready = SandboxFilter { state: Some(SandboxState::Ready), ..SandboxFilter::default() };
        let found = runtime.sandboxes(&ready).await?;
        let matching =
            found.into_iter().filter(|s| s.pod.namespace == pod_path.namespace && s.pod.name == pod_path.pod);
        let newest = matching.max_by_key(|sandbox| (sandbox.created_at, sandbox.attempt));
        let newest = newest
            .ok_or_else(|| Error::not_found("pod", format!("{}/{}", pod_path.namespace, pod_path.pod)))?;
        Ok(Self { runtime, sandbox: newest.id, pod: newest.pod })
    }

    async fn connect(&self, port: u16) -> Result<Box<dyn DuplexStream>, String> {
        self.runtime.port_forward(&self.sandbox, port).await.map_err(|error| self.error_message(port, &error))
    }

    /// Formats the error message that the client gets when forwarding to a port fails.
    fn error_message(&self, port: u16, error: &dyn Display) -> String {
        let PodRef { name, uid, .. } = &self.pod;
        format!(
            "error forwarding port {port} to pod {name}, uid {uid}: unable to do port forwarding: {error}"
        )
    }
}
