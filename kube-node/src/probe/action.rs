//! Runs a single probe attempt or lifecycle handler.

use std::{net::IpAddr, sync::Arc, time::Duration};

use k8s_openapi::{
    api::core::v1::{Container, HTTPGetAction, LifecycleHandler, Probe},
    apimachinery::pkg::util::intstr::IntOrString,
};
use tokio::net::TcpStream;

use super::url::ProbeUrl;
use crate::seam::{self, ContainerId, Runtime};
use crate::{Error, Result};

/// The warning message of a probe that succeeded with a warning.
pub(crate) type ProbeWarning = String;

/// The container that a probe or lifecycle handler runs against.
#[derive(Clone)]
pub(crate) struct ProbeTarget {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) id: ContainerId,
    pub(crate) container: Arc<Container>,
    pub(crate) ip: Option<IpAddr>,
}

impl ProbeTarget {
    /// Runs a probe once. On failure, the error text matches upstream's message.
    pub(crate) async fn probe(&self, probe: &Probe) -> Result<Option<ProbeWarning>> {
        let timeout =
            Duration::from_secs(u64::try_from(probe.timeout_seconds.unwrap_or(1)).unwrap_or(1).max(1));
        if let Some(exec) = &probe.exec {
            return self.exec(exec.command.as_deref().unwrap_or_default(), timeout).await.map(|()| None);
        }
        let attempt = async {
            if let Some(get) = &probe.http_get {
                return self.http(get, "kube-probe/1.35").await;
            }
            if let Some(tcp) = &probe.tcp_socket {
                return self.tcp(tcp.host.as_deref(), self.port(&tcp.port)?).await.map(|()| None);
            }
            if let Some(grpc) = &probe.grpc {
                let port = u16::try_from(grpc.port)
                    .map_err(|_| Error::Invalid("gRPC port out of range".to_owned()))?;
                return self.grpc(port, grpc.service.as_deref().unwrap_or_default()).await.map(|()| None);
            }
            Err(Error::Invalid("missing probe handler".to_owned()))
        };
        match tokio::time::timeout(timeout, attempt).await {
            Ok(result) => result,
            Err(_) => Err(Error::Deadline("context".to_owned())),
        }
    }

    /// Runs a lifecycle handler, and fails if it exceeds `timeout`.
    pub(crate) async fn run_handler(&self, handler: &LifecycleHandler, timeout: Duration) -> Result<()> {
        if let Some(exec) = &handler.exec {
            return self.exec(exec.command.as_deref().unwrap_or_default(), timeout).await;
        }
        let attempt = async {
            if let Some(get) = &handler.http_get {
                return self.http(get, "kube-lifecycle/1.35").await.map(drop);
            }
            if let Some(sleep) = &handler.sleep {
                tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or_default()))
                    .await;
                return Ok(());
            }
            Err(Error::Invalid("invalid handler".to_owned()))
        };
        match tokio::time::timeout(timeout, attempt).await {
            Ok(result) => result,
            Err(_) => Err(Error::Deadline("lifecycle handler".to_owned())),
        }
    }

    async fn exec(&self, command: &[String], timeout: Duration) -> Result<()> {
        let output = match self.runtime.exec_sync(&self.id, command, timeout).await {
            Err(Error::Deadline(_)) => {
                return Err(Error::Failed(format!(
                    "command timed out: \"{}\" timed out after {timeout:?}",
                    command.join(" ")
                )));
            }
            other => other?,
        };
        if output.exit_code == 0 {
            return Ok(());
        }
        let mut text = output.stdout;
        text.extend_from_slice(&output.stderr);
        Err(Error::Failed(String::from_utf8_lossy(&text).trim_end().to_owned()))
    }

    fn address(&self, host: Option<&str>) -> Result<String> {
        match host.filter(|h| !h.is_empty()) {
            Some(host) => Ok(host.to_owned()),
            None => match self.ip {
                Some(IpAddr::V6(ip)) => Ok(format!("[{ip}]")),
                Some(ip) => Ok(ip.to_string()),
                None => Err(Error::Failed("the pod has no IP address".to_owned())),
            },
        }
    }

    fn port(&self, port: &IntOrString) -> Result<u16> {
        let number = match port {
            IntOrString::Int(n) => Some(*n),
            IntOrString::String(name) => name.parse().ok().or_else(|| {
                let ports = self.container.ports.iter().flatten();
                ports.into_iter().find(|p| p.name.as_deref() == Some(name)).map(|p| p.container_port)
            }),
        };
        let number = number.and_then(|n| u16::try_from(n).ok()).filter(|n| *n > 0);
        number.ok_or_else(|| Error::Invalid(format!("couldn't find port: {port:?}")))
    }

    async fn tcp(&self, host: Option<&str>, port: u16) -> Result<()> {
        match self.runtime.probe(&self.id, &seam::Probe::Tcp { port }).await {
            Some(result) => result,
            None => connect(&self.address(host)?, port).await.map(drop),
        }
    }

    async fn grpc(&self, port: u16, service: &str) -> Result<()> {
        match self.runtime.probe(&self.id, &seam::Probe::Grpc { port, service: service.to_owned() }).await {
            Some(result) => result,
            None => super::grpc::check(self.address(None)?, port, service).await,
        }
    }

    async fn http(&self, get: &HTTPGetAction, user_agent: &str) -> Result<Option<ProbeWarning>> {
        let host = self.address(get.host.as_deref())?;
        let port = self.port(&get.port)?;
        let path = get.path.clone().unwrap_or_default();
        let path = if path.starts_with('/') { path } else { format!("/{path}") };
        if let Some(result) =
            self.runtime.probe(&self.id, &seam::Probe::Http { port, path: path.clone() }).await
        {
            return result.map(|()| None);
        }
        let url = ProbeUrl { tls: get.scheme.as_deref() == Some("HTTPS"), host, port, path };
        super::http_get::get(url, get.http_headers.as_deref().unwrap_or_default(), user_agent).await
    }
}

pub(super) async fn connect(host: &str, port: u16) -> Result<TcpStream> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    kube_api_dial::connect((bare, port))
        .await
        .map_err(|e| Error::Failed(format!("dial tcp {host}:{port}: {e}")))
}
