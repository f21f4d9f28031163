//! Handlers for the CRI exec, attach and port-forward RPCs.

use std::time::Duration;

use cri_client::v1;

use super::CriService;
use crate::{
    Error, Result,
    api::server::PendingStreamingSession,
    seam::{ContainerId, ContainerState, ExecOutput, ExecRequest, SandboxState},
};

/// The maximum bytes kept of each of stdout and stderr in `ExecSync`, so that both fit in the 16 MiB message
/// that clients accept.
const MAX_OUTPUT_BYTES: usize = (8 << 20) - 1024;
/// The timeout applied to a command that specifies none.
const MAX_EXEC_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

impl CriService {
    pub(super) async fn exec_sync(&self, request: v1::ExecSyncRequest) -> Result<v1::ExecSyncResponse> {
        let id = self.running_container_id(&request.container_id).await?;
        let command = validate_command(request.cmd)?;
        let seconds = u64::try_from(request.timeout).ok().filter(|seconds| *seconds > 0);
        let timeout = seconds.map_or(MAX_EXEC_TIMEOUT, Duration::from_secs).min(MAX_EXEC_TIMEOUT);

        // `exec_sync` would truncate the output to what a probe needs.
        let run = async {
            let session = self.runtime.exec(&id, ExecRequest::captured(&command, timeout)).await?;
            session.output(MAX_OUTPUT_BYTES).await
        };
        let Ok(output) = tokio::time::timeout(timeout, run).await else {
            return Err(Error::Deadline(format!("command {command:?} after {timeout:?}")));
        };
        let ExecOutput { stdout, stderr, exit_code } = output?;
        Ok(v1::ExecSyncResponse { stdout, stderr, exit_code })
    }

    pub(super) async fn exec(&self, request: v1::ExecRequest) -> Result<v1::ExecResponse> {
        let v1::ExecRequest { container_id, cmd, tty, stdin, stdout, stderr } = request;
        let request =
            ExecRequest { command: validate_command(cmd)?, tty, stdin, stdout, stderr, timeout: None };
        Ok(v1::ExecResponse { url: self.prepare_exec_url(&container_id, request).await? })
    }

    pub(super) async fn attach(&self, request: v1::AttachRequest) -> Result<v1::AttachResponse> {
        let v1::AttachRequest { container_id, tty, stdin, stdout, stderr } = request;
        let request = ExecRequest { command: Vec::new(), tty, stdin, stdout, stderr, timeout: None };
        Ok(v1::AttachResponse { url: self.prepare_exec_url(&container_id, request).await? })
    }

    pub(super) async fn port_forward(
        &self,
        request: v1::PortForwardRequest,
    ) -> Result<v1::PortForwardResponse> {
        let sandbox = self.sandbox(&request.pod_sandbox_id).await?;
        if sandbox.state != SandboxState::Ready {
            return Err(Error::Conflict(format!("sandbox {} is not ready", sandbox.id)));
        }

        let ports = request.port.into_iter().map(super::parse::port).collect::<Result<_>>()?;
        let session = PendingStreamingSession::PortForward(sandbox.id, sandbox.pod, ports);
        Ok(v1::PortForwardResponse { url: self.streaming.prepare(session)? })
    }

    /// Returns the streaming URL for an exec session, or for an attach session if the command is empty.
    async fn prepare_exec_url(&self, container: &str, request: ExecRequest) -> Result<String> {
        if request.tty && request.stderr {
            return Err(Error::Invalid("tty and stderr cannot both be true".into()));
        }
        if !(request.stdin || request.stdout || request.stderr) {
            return Err(Error::Invalid("one of stdin, stdout and stderr must be set".into()));
        }

        let id = self.running_container_id(container).await?;
        self.streaming.prepare(PendingStreamingSession::Exec(id, request))
    }

    async fn running_container_id(&self, id: &str) -> Result<ContainerId> {
        let container = self.container(id).await?;
        match container.state {
            ContainerState::Running => Ok(container.id),
            _ => Err(Error::Conflict(format!("container {} is not running", container.id))),
        }
    }
}

fn validate_command(args: Vec<String>) -> Result<Vec<String>> {
    if args.is_empty() { Err(Error::Invalid("no command to execute".into())) } else { Ok(args) }
}
