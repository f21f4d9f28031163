//! The fake runtime's exec, attach, port forwarding and logs.

use async_trait::async_trait;

use super::runtime::{FakeRuntime, SIGKILL_EXIT_CODE};
use super::script::SIMULATION_NOTICE;
use super::session;
use crate::seam::{ContainerId, DuplexStream, ExecRequest, ExecSession, RuntimeStreams, SandboxId};
use crate::{Error, Result};

/// The one port on which a simulated pod does not listen.
const CLOSED_PORT: u16 = 1;
/// The number of bytes that a forwarded connection buffers before writes block.
const FORWARD_BUFFER_BYTES: usize = 16 * 1024;

#[async_trait]
impl RuntimeStreams for FakeRuntime {
    async fn exec(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        let script = {
            let mut state = self.state.lock();
            state.running(id)?;
            state.script_of(id)
        };

        // A request with a timeout, such as a probe's, is answered with its complete output. That needs no task
        // and no pipes, which matters with thousands of simulated pods.
        if let Some(timeout) = request.timeout {
            let command = script.command(&request.command);
            return match tokio::time::timeout(timeout, tokio::time::sleep(command.takes)).await {
                Ok(()) => Ok(command.output.into()),
                Err(_) => Err(Error::Deadline(format!("command {:?} in container {id}", request.command))),
            };
        }

        let is_scripted = script.has_command(&request.command);
        let command = if is_scripted { Some(script.command(&request.command)) } else { None };
        Ok(session::open(&request, |process| process.run(command)))
    }

    async fn attach(&self, id: &ContainerId, request: ExecRequest) -> Result<ExecSession> {
        self.state.lock().running(id)?;
        Ok(session::open(&request, |process| self.clone().run_attach_session(id.clone(), process)))
    }

    /// Every port echoes its input, except port 1, which refuses connections.
    async fn port_forward(&self, sandbox: &SandboxId, port: u16) -> Result<Box<dyn DuplexStream>> {
        if !self.state.lock().sandboxes.contains_key(sandbox) {
            return Err(Error::not_found("sandbox", &sandbox.0));
        }
        if port == CLOSED_PORT {
            return Err(Error::Failed("connection refused".to_owned()));
        }

        let (client, server) = tokio::io::duplex(FORWARD_BUFFER_BYTES);
        tokio::spawn(async move {
            let (mut read, mut write) = tokio::io::split(server);
            // An in-memory stream fails only when the client has dropped its end.
            let _ = tokio::io::copy(&mut read, &mut write).await;
        });
        Ok(Box::new(client))
    }

    async fn logs(&self, id: &ContainerId) -> Result<Vec<String>> {
        let mut state = self.state.lock();
        let Some(at) = state.container(id)?.status.started_at else { return Ok(Vec::new()) };
        let mut lines = state.script_of(id).logs;
        if lines.is_empty() {
            lines.push(SIMULATION_NOTICE.to_owned());
        }
        Ok(lines.iter().map(|line| format!("{at:.9} stdout F {line}")).collect())
    }

    async fn reopen_log(&self, id: &ContainerId) -> Result<()> {
        let (status, script) = {
            let mut state = self.state.lock();
            (state.running(id)?.status.clone(), state.script_of(id))
        };

        // Only a container with scripted log lines has a log file.
        if script.logs.is_empty() {
            return Ok(());
        }
        // Writing no lines creates the file again.
        self.write_logs(&status, &[])
    }
}

impl FakeRuntime {
    /// Runs an attach session, which echoes stdin until the container exits or the user leaves the terminal.
    async fn run_attach_session(self, id: ContainerId, mut process: session::FakeProcess) -> i32 {
        let streams = async {
            process.explain_terminal().await;
            process.echo().await;
            if !process.is_terminal_closed() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = streams => {}
            () = self.wait_for_exit(&id) => {}
        }
        self.state.lock().container(&id).map_or(SIGKILL_EXIT_CODE, |container| container.status.exit_code)
    }
}
