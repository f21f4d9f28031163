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
use hyper::upgrade::OnUpgrade;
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
    Subprotocol::websocket(SPDY_TUNNEL),
    Subprotocol::spdy("portforward.k8s.io"),
    Subprotocol::websocket("v4.channel.k8s.io"),
    Subprotocol::websocket("v4.base64.channel.k8s.io"),
    Subprotocol::websocket(""),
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
    let target = PortForwardTarget::find(runtime, pod_path).await?;
    start(target, || websocket::parse_ports(parameters), parts, permit)
}

/// The way in which a session carries its connections.
enum Multiplexing {
    /// SPDY streams, each of which names its port in a header.
    Spdy,
    /// SPDY streams inside the messages of a WebSocket.
    TunneledSpdy,
    /// Two WebSocket channels for each port of the request.
    Channels(ChannelProtocol, Vec<u16>),
}

/// Returns the upgrade response, and spawns a task that serves the session. `ports` is called only for a
/// subprotocol that takes its ports from the request.
pub(super) fn start(
    target: PortForwardTarget,
    ports: impl FnOnce() -> Result<Vec<u16>>,
    mut parts: Parts,
    permit: StreamPermit,
) -> Result<Response<Body>> {
    let upgrade::Accepted { subprotocol, upgrade, response } = upgrade::accept(&mut parts, &SUBPROTOCOLS)?;
    let multiplexing = if subprotocol.transport == UpgradeProtocol::Spdy {
        Multiplexing::Spdy
    } else if let Some(protocol) = ChannelProtocol::from_name(subprotocol.name) {
        Multiplexing::Channels(protocol, websocket::check_port_count(ports()?)?)
    } else {
        Multiplexing::TunneledSpdy
    };

    tokio::spawn(async move {
        if let Err(error) = serve(upgrade, multiplexing, target).await {
            tracing::debug!(%error, "port-forward connection failed before it started");
        }
        drop(permit);
    });
    Ok(response)
}

/// Serves a session until it ends. Fails only if the connection is not upgraded.
async fn serve(
    upgrade: OnUpgrade,
    multiplexing: Multiplexing,
    target: PortForwardTarget,
) -> hyper::Result<()> {
    match multiplexing {
        Multiplexing::Spdy => {
            let connection = TokioIo::new(upgrade.await?);
            spdy::serve(Session::server(connection), target).boxed().await;
        }
        Multiplexing::TunneledSpdy => {
            let socket = upgrade::into_websocket(upgrade).await?;
            tunnel::serve(socket, target).boxed().await;
        }
        Multiplexing::Channels(protocol, ports) => {
            let socket = upgrade::into_websocket(upgrade).await?;
            websocket::serve(socket, protocol, target, ports).boxed().await;
        }
    }
    Ok(())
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

    async fn connect(&self, port: u16) -> Result<Box<dyn DuplexStream>> {
        self.runtime.port_forward(&self.sandbox, port).await
    }

    /// Formats the error message that the client gets when forwarding to a port fails.
    fn error_message(&self, port: u16, error: &dyn Display) -> String {
        let PodRef { name, uid, .. } = &self.pod;
        format!(
            "error forwarding port {port} to pod {name}, uid {uid}: unable to do port forwarding: {error}"
        )
    }
}
