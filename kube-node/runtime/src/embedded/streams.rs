//! Implements `RuntimeStreams` with requests to a pod's shim.

use std::time::Duration;

use async_trait::async_trait;
use kube_node_seam::{
    ContainerId, DuplexStream, Error, ExecRequest, ExecSession, Result, RuntimeStreams, SandboxId,
};

use super::{EmbeddedRuntime, session};
use crate::shim::{Request, StartExec};

#[async_trait]
impl RuntimeStreams for EmbeddedRuntime {
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        if request.command.is_empty() {
            return Err(Error::Invalid("no command to execute".to_owned()));
        }
        let (record, shim) = self.inner.running_container(id)?;
        let mut exec =
            StartExec::new(&id.0, request.command.clone(), request.tty, session::streams(&request));
        exec.pass_stdin = true;
        exec.bundle = Some(self.inner.layout.container(&record.sandbox, &record.id));

        // A probe must fail, and not hang, while the shim does not answer.
        let exec = Request::Exec(exec);
        let timeout = request.timeout.unwrap_or(Duration::MAX);
        let Ok(stream) = tokio::time::timeout(timeout, shim.stream(&exec)).await else {
            return Err(Error::Deadline(format!("starting a command in container {id}")));
        };
        session::session(stream?, &request)
    }

    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let (container, shim) = self.inner.running_container(id)?;

        // The terminal and stdin were fixed when the container started, so the request cannot add them.
        let request = ExecRequest {
            tty: container.config.tty,
            stdin: request.stdin && container.config.stdin,
            ..request
        };
        let attach = Request::Attach { id: id.0.clone(), streams: session::streams(&request) };
        session::session(shim.stream(&attach).await?, &request)
    }

    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        let shim = self.inner.sandbox(&sandbox.0)?.shim;
        session::forward(shim.forward(port).await?)
    }

    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        let (_, shim) = self.inner.running_container(id)?;
        shim.call(&Request::ReopenLog { id: id.0.clone() }).await
    }
}
