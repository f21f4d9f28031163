//! The part of a runtime that the kubelet's HTTP API serves.

use std::{path::Path, time::Duration};

use async_trait::async_trait;
use tokio::time::{Instant, timeout};

use crate::{
    ContainerId, DuplexStream, Error, ExecOutput, ExecRequest, ExecSession, Result, Runtime, SandboxId,
};

/// The time beyond a command's timeout in which a runtime has to answer, as upstream's `runtimeRequestTimeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Exec, attach, port forwarding, logs and checkpoints, which [`Runtime::streams`] returns. Implement those that
/// you can; the others fail with [`Error::Unsupported`].
///
/// Each method fails with `NotFound` for an unknown ID. All but `logs` and `port_forward` fail with `Conflict`
/// unless the container is running.
///
/// # Example
/// A runtime that knows one command:
///
/// ```
/// # mod kube_node { pub use kube_node_seam as seam; }
/// use kube_node::seam::*;
///
/// struct Appliance;
///
/// #[async_trait]
/// impl RuntimeStreams for Appliance {
///     async fn exec(&self, _: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
///         if request.command != ["health"] {
///             return Err(Error::Failed("executable file not found".into()));
///         }
///         Ok(ExecOutput { stdout: b"ok".to_vec(), ..Default::default() }.into())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<()> {
/// let request = ExecRequest { command: vec!["health".into()], stdout: true, ..Default::default() };
/// let session = Appliance.exec(&ContainerId("c".into()), request).await?;
/// assert_eq!(session.output(1024).await?.stdout, b"ok");
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait RuntimeStreams: Send + Sync {
    /// Runs a command in a container, for `kubectl exec`, exec probes and lifecycle hooks. The session has the
    /// streams that the request asks for, and dropping it kills the command.
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let _ = (id, request);
        Err(Error::Unsupported("exec"))
    }

    /// Attaches to the streams of the container's main process. The session's exit future resolves when the
    /// container exits, and dropping the session leaves the container running.
    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let _ = (id, request);
        Err(Error::Unsupported("attach"))
    }

    /// Connects to a TCP port on the sandbox's loopback interface.
    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        let _ = (sandbox, port);
        Err(Error::Unsupported("port-forward"))
    }

    /// Returns the log of a container without a [`log_path`](crate::ContainerStatus::log_path), as lines in the
    /// CRI log format.
    async fn logs(&self, id: &ContainerId) -> Result<Vec<String>> {
        let _ = id;
        Err(Error::Unsupported("a log without a file"))
    }

    /// Creates a container's log file anew, after the kubelet has renamed it for rotation.
    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        let _ = id;
        Err(Error::Unsupported("log rotation"))
    }

    /// Writes a checkpoint of a container to the tar archive `location`, and leaves the container running. A zero
    /// `timeout` stands for the runtime's own.
    async fn checkpoint_container(&self, id: &ContainerId, location: &Path, timeout: Duration) -> Result<()> {
        let _ = (id, location, timeout);
        Err(Error::Unsupported("checkpointing a container with this runtime"))
    }
}

/// Stands in for the streams of a runtime that has none.
struct NoStreams;

impl RuntimeStreams for NoStreams {}

/// Calls through [`Runtime::streams`]. They fail with [`Error::Unsupported`] if the runtime has none.
impl dyn Runtime + '_ {
    /// Runs a command to completion with [`RuntimeStreams::exec`], and captures up to [`ExecOutput::LIMIT`] bytes
    /// of each output. Once the command has run for `limit`, kills it and fails with `Deadline`.
    pub async fn exec_sync(
        &self,
        id: &ContainerId,
        command: &[String],
        limit: Duration,
    ) -> Result<ExecOutput> {
        let request = ExecRequest::captured(command, limit);
        let timed_out = |_| Error::Deadline(format!("command {command:?} in container {id}"));

        let start = Instant::now();
        let session = timeout(limit.saturating_add(REQUEST_TIMEOUT), self.exec(id, request)).await;
        let session = session.map_err(timed_out)??;
        timeout(limit.saturating_sub(start.elapsed()), session.output(ExecOutput::LIMIT))
            .await
            .map_err(timed_out)?
    }

    /// Calls [`RuntimeStreams::exec`].
    pub async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        self.streams_or_default().exec(id, request).await
    }

    /// Calls [`RuntimeStreams::attach`].
    pub async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        self.streams_or_default().attach(id, request).await
    }

    /// Calls [`RuntimeStreams::port_forward`].
    pub async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        self.streams_or_default().port_forward(sandbox, port).await
    }

    /// Calls [`RuntimeStreams::logs`].
    pub async fn logs(&self, id: &ContainerId) -> Result<Vec<String>> {
        self.streams_or_default().logs(id).await
    }

    /// Calls [`RuntimeStreams::reopen_log`].
    pub async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        self.streams_or_default().reopen_log(id).await
    }

    /// Calls [`RuntimeStreams::checkpoint_container`].
    pub async fn checkpoint_container(
        &self,
        id: &ContainerId,
        location: &Path,
        timeout: Duration,
    ) -> Result<()> {
        self.streams_or_default().checkpoint_container(id, location, timeout).await
    }

    fn streams_or_default(&self) -> &dyn RuntimeStreams {
        self.streams().unwrap_or(&NoStreams)
    }
}
