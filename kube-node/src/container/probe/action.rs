//! Runs a single probe attempt or lifecycle handler.

use std::{net::IpAddr, sync::Arc, time::Duration};

use k8s_openapi::{
    api::core::v1::{Container, HTTPGetAction, LifecycleHandler, Probe},
    apimachinery::pkg::util::intstr::IntOrString,
};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::http_get;
use super::url::{ProbeUrl, request_target};
use crate::{
    Error, Result,
    pod::{byte_budget::ByteBudget, config::expand_words},
    seam::{self, ContainerId, Runtime},
};

/// The maximum number of bytes read from a command's output or a response body.
pub(super) const OUTPUT_LIMIT: usize = 10 * 1024;
/// The maximum size of a probe's expanded command, which is built anew for each attempt.
const MAX_COMMAND_BYTES: usize = 256 << 10;
/// The number of attempts at a probe that cannot be run.
const MAX_ATTEMPTS: usize = 3;

/// The outcome of a probe that could be run, with the text for its event.
#[derive(Debug)]
pub(super) enum ProbeOutcome {
    Success,
    /// A success that is reported in an event.
    Warning(String),
    Failure(String),
    /// The container has exited, which its status will report.
    NotRunning,
}

impl From<Result<()>> for ProbeOutcome {
    fn from(result: Result<()>) -> Self {
        result.map_or_else(|error| Self::Failure(error.to_string()), |()| Self::Success)
    }
}

/// The container that a probe or lifecycle handler runs against.
#[derive(Clone)]
pub(crate) struct ProbeTarget {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) id: ContainerId,
    pub(crate) container: Arc<Container>,
    pub(crate) ip: Option<IpAddr>,
}

impl ProbeTarget {
    /// Runs a probe. An error means that it could not be run, which says nothing about the container.
    pub(super) async fn probe(&self, probe: &Probe) -> Result<ProbeOutcome> {
        // Only the error of the last attempt is reported.
        for _ in 1..MAX_ATTEMPTS {
            if let Ok(outcome) = self.attempt(probe).await {
                return Ok(outcome);
            }
        }
        self.attempt(probe).await
    }

    async fn attempt(&self, probe: &Probe) -> Result<ProbeOutcome> {
        let timeout_seconds = probe.timeout_seconds.unwrap_or(1).max(1);
        let timeout = Duration::from_secs(timeout_seconds.unsigned_abs().into());
        let deadline = Instant::now() + timeout;

        if let Some(exec) = &probe.exec {
            let command = match self.expand_static(exec.command.as_deref().unwrap_or_default()) {
                Ok(command) => command,
                Err(error) => return Ok(ProbeOutcome::Failure(error.to_string())),
            };
            return match self.exec(&command, timeout).await {
                Err(Error::NotFound { .. } | Error::Conflict(_)) => Ok(ProbeOutcome::NotRunning),
                outcome => outcome,
            };
        }
        if let Some(get) = &probe.http_get {
            return self.http_probe(get, deadline).await;
        }
        if let Some(tcp) = &probe.tcp_socket {
            let port = self.port(&tcp.port)?;
            return Ok(with_deadline(deadline, self.tcp(tcp.host.as_deref(), port)).await.into());
        }
        if let Some(grpc) = &probe.grpc {
            let port = self.port(&IntOrString::Int(grpc.port))?;
            let service = grpc.service.as_deref().unwrap_or_default();
            return Ok(with_deadline(deadline, self.grpc(port, service)).await.into());
        }
        Err(Error::Invalid("missing probe handler".to_owned()))
    }

    /// Expands `$(NAME)` from the literal values in `env`. As upstream, a variable with `valueFrom` is empty.
    fn expand_static(&self, command: &[String]) -> Result<Vec<String>> {
        let literals = self.container.env.iter().flatten();
        let variables = literals.map(|var| (var.name.as_str(), var.value.as_deref().unwrap_or_default()));
        expand_words(
            command,
            &variables.collect(),
            &mut ByteBudget::new("the probe's arguments", MAX_COMMAND_BYTES),
        )
    }

    /// Runs a lifecycle handler, and fails if it exceeds `timeout`. Returns a warning if HTTPS fell back to HTTP.
    pub(crate) async fn run_handler(
        &self,
        handler: &LifecycleHandler,
        timeout: Duration,
    ) -> Result<Option<String>> {
        if let Some(exec) = &handler.exec {
            return match self.exec(exec.command.as_deref().unwrap_or_default(), timeout).await? {
                ProbeOutcome::Failure(output) => Err(Error::Failed(output)),
                _ => Ok(None),
            };
        }

        // The runtime enforces the timeout of a command. The other handlers need their own.
        match tokio::time::timeout(timeout, self.http_or_sleep_hook(handler)).await {
            Ok(result) => result,
            Err(_) => Err(Error::Deadline("lifecycle handler".to_owned())),
        }
    }

    async fn http_or_sleep_hook(&self, handler: &LifecycleHandler) -> Result<Option<String>> {
        if let Some(get) = &handler.http_get {
            return self.http_hook(get).await;
        }
        if let Some(sleep) = &handler.sleep {
            let seconds = u64::try_from(sleep.seconds).unwrap_or_default();
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            return Ok(None);
        }
        Err(Error::Invalid("invalid handler".to_owned()))
    }

    async fn exec(&self, command: &[String], timeout: Duration) -> Result<ProbeOutcome> {
        let output = match self.runtime.exec_sync(&self.id, command, timeout).await {
            Err(Error::Deadline(_)) => {
                return Ok(ProbeOutcome::Failure(format!(
                    "command timed out: {:?} timed out after {timeout:?}",
                    command.join(" ")
                )));
            }
            other => other?,
        };
        if output.exit_code == 0 {
            return Ok(ProbeOutcome::Success);
        }

        let mut text = output.stdout;
        text.extend_from_slice(&output.stderr);
        text.truncate(OUTPUT_LIMIT);
        Ok(ProbeOutcome::Failure(String::from_utf8_lossy(&text).into_owned()))
    }

    fn address(&self, host: Option<&str>) -> Result<String> {
        match host.filter(|h| !h.is_empty()) {
            Some(host) if host.parse::<std::net::Ipv6Addr>().is_ok() => Ok(format!("[{host}]")),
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
            IntOrString::Int(number) => *number,
            IntOrString::String(name) => {
                let named = self.container.ports.iter().flatten().find(|p| p.name.as_deref() == Some(name));
                let number = named.map(|p| p.container_port).or_else(|| name.parse().ok());
                number.ok_or_else(|| Error::Invalid(format!("port {name} not found")))?
            }
        };
        let port = u16::try_from(number).ok().filter(|port| *port > 0);
        port.ok_or_else(|| Error::Invalid(format!("invalid port number: {number}")))
    }

    async fn tcp(&self, host: Option<&str>, port: u16) -> Result<()> {
        match self.runtime.probe(&self.id, &seam::Probe::Tcp { port }).await {
            Some(outcome) => into_result(outcome),
            None => connect(&self.address(host)?, port).await.map(drop),
        }
    }

    async fn grpc(&self, port: u16, service: &str) -> Result<()> {
        match self.runtime.probe(&self.id, &seam::Probe::Grpc { port, service: service.to_owned() }).await {
            Some(outcome) => into_result(outcome),
            None => super::grpc::check(self.address(None)?, port, service)
                .await
                .map_err(|error| Error::Failed(error.to_string())),
        }
    }

    fn url(&self, get: &HTTPGetAction) -> Result<ProbeUrl> {
        Ok(ProbeUrl {
            tls: get.scheme.as_deref() == Some("HTTPS"),
            host: self.address(get.host.as_deref())?,
            port: self.port(&get.port)?,
            path: request_target(get.path.as_deref().unwrap_or_default()),
        })
    }

    /// Returns the outcome of a request if the runtime answers it itself.
    async fn http_in_runtime(&self, url: &ProbeUrl) -> Option<seam::ProbeOutcome> {
        self.runtime.probe(&self.id, &seam::Probe::Http { port: url.port, path: url.path.clone() }).await
    }

    async fn http_probe(&self, get: &HTTPGetAction, deadline: Instant) -> Result<ProbeOutcome> {
        let url = self.url(get)?;
        let headers = get.http_headers.as_deref().unwrap_or_default();

        match with_deadline(deadline, async { Ok(self.http_in_runtime(&url).await) }).await {
            Ok(Some(outcome)) => Ok(into_result(outcome).into()),
            Ok(None) => http_get::probe(&url, headers, deadline).await,
            Err(timed_out) => Ok(ProbeOutcome::Failure(timed_out.to_string())),
        }
    }

    async fn http_hook(&self, get: &HTTPGetAction) -> Result<Option<String>> {
        let url = self.url(get)?;
        match self.http_in_runtime(&url).await {
            Some(seam::ProbeOutcome::HttpStatus(_)) => Ok(None),
            Some(outcome) => into_result(outcome).map(|()| None),
            None => http_get::hook(url, get.http_headers.as_deref().unwrap_or_default()).await,
        }
    }
}

/// Converts a runtime's answer to the result that the kubelet's own request would have had.
fn into_result(outcome: seam::ProbeOutcome) -> Result<()> {
    match outcome {
        seam::ProbeOutcome::Success | seam::ProbeOutcome::HttpStatus(200..=399) => Ok(()),
        seam::ProbeOutcome::HttpStatus(code) => Err(Error::Failed(http_get::status_failure(code))),
        seam::ProbeOutcome::Failure(reason) => Err(Error::Failed(reason)),
    }
}

pub(super) async fn with_deadline<T>(deadline: Instant, call: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout_at(deadline, call).await;
    result.unwrap_or_else(|_| Err(Error::Failed("context deadline exceeded".to_owned())))
}

/// Opens a TCP connection. The error becomes the text of an event, so it has the form of Go's, as in
/// `dial tcp 10.0.0.1:80: connect: connection refused`: in lower case, and without the OS error number.
pub(super) async fn connect(host: &str, port: u16) -> Result<TcpStream> {
    kube_shared_transport::connect((host.trim_matches(['[', ']']), port)).await.map_err(|error| {
        let text = error.to_string().to_lowercase();
        let cause = text.split(" (os error").next().unwrap_or_default();
        Error::Failed(format!("dial tcp {host}:{port}: connect: {cause}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, runtime::fake::FakeRuntime};

    #[tokio::test]
    async fn ipv6_probe_host_is_bracketed() {
        let target = ProbeTarget {
            runtime: Arc::new(FakeRuntime::new(Clock::starting_at(jiff::Timestamp::UNIX_EPOCH), Vec::new())),
            id: ContainerId::default(),
            container: Arc::default(),
            ip: "fd00::1".parse().ok(),
        };

        for (host, expected) in [("", "[fd00::1]"), ("::1", "[::1]"), ("[::1]", "[::1]"), ("web", "web")] {
            assert_eq!(target.address(Some(host)).unwrap(), expected);
        }
    }
}
