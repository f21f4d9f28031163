//! Implements `RuntimeStreams` over CRI.

use std::{path::Path, time::Duration};

use async_trait::async_trait;
use cri_client::{streaming, v1};

use super::error::{object_error, rpc_error};
use super::inspect::{ceil_seconds, is_running};
use super::{CriRuntime, session};
use crate::seam::{
    ContainerId, DuplexStream, ExecOutput, ExecRequest, ExecSession, RuntimeStreams, SandboxId,
};
use crate::{Error, Result};

#[async_trait]
impl RuntimeStreams for CriRuntime {
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        if let Some(timeout) = request.timeout {
            return self.run_to_end(id, &request.command, timeout).await.map(ExecSession::from);
        }

        let prepared = self.client().exec(session::exec(id, &request)).await;
        match prepared.map_err(object_error("container", &id.0)) {
            Ok(response) => session::open(&response.url, &request).await,
            Err(error) => Err(self.classify_error(id, error, is_running).await),
        }
    }

    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let prepared = self.client().attach(session::attach(id, &request)).await;
        match prepared.map_err(object_error("container", &id.0)) {
            Ok(response) => {
                let session = session::open(&response.url, &request).await?;
                Ok(session::with_container_exit_code(session, self.clone(), id.clone()))
            }
            Err(error) => Err(self.classify_error(id, error, is_running).await),
        }
    }

    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        let request = v1::PortForwardRequest { pod_sandbox_id: sandbox.0.clone(), port: vec![port.into()] };
        let prepared =
            self.client().port_forward(request).await.map_err(object_error("sandbox", &sandbox.0))?;
        Ok(Box::new(streaming::forward(&prepared.url, port).await.map_err(rpc_error)?))
    }

    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        let request = v1::ReopenContainerLogRequest { container_id: id.0.clone() };
        match self.client().reopen_container_log(request).await.map_err(object_error("container", &id.0)) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.classify_error(id, error, is_running).await),
        }
    }

    async fn checkpoint_container(&self, id: &ContainerId, location: &Path, timeout: Duration) -> Result<()> {
        let request = v1::CheckpointContainerRequest {
            container_id: id.0.clone(),
            location: location.to_string_lossy().into_owned(),
            timeout: ceil_seconds(timeout),
        };
        self.client().checkpoint_container(request).await.map(drop).map_err(object_error("container", &id.0))
    }
}

impl CriRuntime {
    /// Runs a command with `ExecSync`. Unlike the end of a streaming session, its timeout kills the command.
    async fn run_to_end(
        &self,
        id: &ContainerId,
        command: &[String],
        timeout: Duration,
    ) -> Result<ExecOutput> {
        // In CRI, a timeout of 0 means no timeout.
        let limit = ceil_seconds(timeout).max(1);
        let request =
            v1::ExecSyncRequest { container_id: id.0.clone(), cmd: command.to_vec(), timeout: limit };
        match self.client().exec_sync(request).await.map_err(object_error("container", &id.0)) {
            Ok(v1::ExecSyncResponse { stdout, stderr, exit_code }) => {
                Ok(ExecOutput { stdout, stderr, exit_code })
            }
            Err(Error::Deadline(_)) => Err(Error::Deadline(format!("command {command:?} after {timeout:?}"))),
            Err(error) => Err(self.classify_error(id, error, is_running).await),
        }
    }
}
