//! Exec, attach and port-forward.

use std::time::Duration;

use cri_client::v1;
use tokio::io::AsyncReadExt;

use super::Service;
use crate::seam::{ContainerId, ContainerState, ExecOutput, ExecRequest, OutputStream, SandboxState};
use crate::server::Prepared;
use crate::{Error, Result};

/// Bytes kept of each output of `ExecSync`, so that both fit into the 16 MiB that clients accept.
const MAX_OUTPUT: u64 = (8 << 20) - 1024;
/// The timeout of a command that has none.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 3600);

impl Service {
    pub(super) async fn exec_sync(&self, request: v1::ExecSyncRequest) -> Result<v1::ExecSyncResponse> {
        let (id, command) = (self.running(&request.container_id).await?, command(request.cmd)?);
        let seconds = u64::try_from(request.timeout).ok().filter(|seconds| *seconds > 0);
        let timeout = seconds.map_or(UNLIMITED, Duration::from_secs).min(UNLIMITED);
        let output = tokio::time::timeout(timeout, self.output(&id, &command, timeout)).await;
        let late = |_| Error::Deadline(format!("command {command:?} after {timeout:?}"));
        let ExecOutput { stdout, stderr, exit_code } = output.map_err(late)??;
        Ok(v1::ExecSyncResponse { stdout, stderr, exit_code })
    }

    /// By `exec` where the runtime has it, since `exec_sync` keeps no more than a probe needs.
    async fn output(&self, id: &ContainerId, command: &[String], timeout: Duration) -> Result<ExecOutput> {
        let request =
            ExecRequest { command: command.to_vec(), stdout: true, stderr: true, ..ExecRequest::default() };
        let session = match self.runtime.exec(id, request).await {
            Err(Error::Unsupported(_)) => return self.runtime.exec_sync(id, command, timeout).await,
            session => session?,
        };
        let (stdout, stderr, exit_code) =
            tokio::try_join!(head(session.stdout), head(session.stderr), session.exit)?;
        Ok(ExecOutput { stdout, stderr, exit_code })
    }

    pub(super) async fn exec(&self, request: v1::ExecRequest) -> Result<v1::ExecResponse> {
        let v1::ExecRequest { container_id, cmd, tty, stdin, stdout, stderr } = request;
        let request = ExecRequest { command: command(cmd)?, tty, stdin, stdout, stderr };
        Ok(v1::ExecResponse { url: self.prepare(&container_id, request).await? })
    }

    pub(super) async fn attach(&self, request: v1::AttachRequest) -> Result<v1::AttachResponse> {
        let v1::AttachRequest { container_id, tty, stdin, stdout, stderr } = request;
        let request = ExecRequest { command: Vec::new(), tty, stdin, stdout, stderr };
        Ok(v1::AttachResponse { url: self.prepare(&container_id, request).await? })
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
        Ok(v1::PortForwardResponse {
            url: self.streaming.prepare(Prepared::Forward(sandbox.id, sandbox.pod, ports))?,
        })
    }

    async fn prepare(&self, container: &str, request: ExecRequest) -> Result<String> {
        if request.tty && request.stderr {
            return Err(Error::Invalid("tty and stderr cannot both be true".into()));
        }
        if !(request.stdin || request.stdout || request.stderr) {
            return Err(Error::Invalid("one of stdin, stdout and stderr must be set".into()));
        }
        self.streaming.prepare(Prepared::Exec(self.running(container).await?, request))
    }

    async fn running(&self, id: &str) -> Result<ContainerId> {
        let container = self.container(id).await?;
        match container.state {
            ContainerState::Running => Ok(container.id),
            _ => Err(Error::Conflict(format!("container {} is not running", container.id))),
        }
    }
}

fn command(words: Vec<String>) -> Result<Vec<String>> {
    if words.is_empty() { Err(Error::Invalid("no command to execute".into())) } else { Ok(words) }
}

/// The beginning of a stream. The rest is read too, or the process would block.
async fn head(stream: Option<OutputStream>) -> Result<Vec<u8>> {
    let (Some(mut stream), mut kept) = (stream, Vec::new()) else { return Ok(Vec::new()) };
    let read = async {
        (&mut stream).take(MAX_OUTPUT).read_to_end(&mut kept).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    read.await.map_err(Error::io("read the output of exec"))?;
    Ok(kept)
}
