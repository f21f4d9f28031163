//! Port forwarding.

mod channels;
mod pairs;
mod streams;

use std::fmt::Display;
use std::sync::Arc;

use cri_client::streaming::spdy::Session;
use futures::FutureExt;
use http::Response;
use http::request::Parts;
use hyper_util::rt::TokioIo;

use super::Body;
use super::route::PodPlace;
use super::upgrade::{self, Spoken, Transport};
use crate::seam::{DuplexStream, PodRef, Runtime, SandboxFilter, SandboxId, SandboxState};
use crate::{Error, Result};

const SPOKEN: [Spoken; 2] =
    [(Transport::Spdy, "portforward.k8s.io"), (Transport::WebSocket, "v4.channel.k8s.io")];

/// Answers with the upgrade. That nothing listens on a port is told over the session, which goes on.
pub(super) async fn answer(
    runtime: Arc<dyn Runtime>,
    at: &PodPlace,
    parameters: &[(String, String)],
    parts: Parts,
) -> Result<Response<Body>> {
    start(Target::find(runtime, at).await?, || channels::ports(parameters), parts)
}

/// Answers with the upgrade, and serves the session in a task of its own.
pub(super) fn start(
    target: Target,
    ports: impl FnOnce() -> Result<Vec<u16>>,
    mut parts: Parts,
) -> Result<Response<Body>> {
    let ((transport, _), upgrade, response) = upgrade::accept(&mut parts, &SPOKEN)?;
    // Over SPDY each stream names its port.
    let ports = match transport {
        Transport::WebSocket => channels::counted(ports()?)?,
        Transport::Spdy => Vec::new(),
    };
    tokio::spawn(async move {
        let served = match transport {
            Transport::WebSocket => {
                upgrade::socket(upgrade).await.map(|socket| channels::serve(socket, target, ports).boxed())
            }
            Transport::Spdy => upgrade
                .await
                .map(|connection| streams::serve(Session::server(TokioIo::new(connection)), target).boxed()),
        };
        match served {
            Ok(serving) => serving.await,
            Err(error) => tracing::debug!(%error, "port-forward connection failed before it started"),
        }
    });
    Ok(response)
}

/// The sandbox whose ports are wanted.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) sandbox: SandboxId,
    pub(super) pod: PodRef,
}

impl Target {
    /// The sandbox that is ready: of pods of that name, the youngest one's.
    async fn find(runtime: Arc<dyn Runtime>, at: &PodPlace) -> Result<Self> {
        let ready = SandboxFilter { state: Some(SandboxState::Ready), ..SandboxFilter::default() };
        let found = runtime.sandboxes(&ready).await?;
        let of_pod = found.into_iter().filter(|s| s.pod.namespace == at.namespace && s.pod.name == at.pod);
        let newest = of_pod.max_by_key(|sandbox| (sandbox.created_at, sandbox.attempt));
        let newest = newest.ok_or_else(|| Error::not_found("pod", format!("{}/{}", at.namespace, at.pod)))?;
        Ok(Self { runtime, sandbox: newest.id, pod: newest.pod })
    }

    async fn connect(&self, port: u16) -> Result<Box<dyn DuplexStream>, String> {
        self.runtime.port_forward(&self.sandbox, port).await.map_err(|error| self.explain(port, &error))
    }

    /// What the client is told when it does not reach a port.
    fn explain(&self, port: u16, error: &dyn Display) -> String {
        let PodRef { name, uid, .. } = &self.pod;
        format!(
            "error forwarding port {port} to pod {name}, uid {uid}: unable to do port forwarding: {error}"
        )
    }
}
