//! The server processes under test. They are registered, so that any failure can show their logs.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::Failure;

const TAIL_LINES: usize = 20;
const TAIL_BYTES: u64 = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The servers that run, or were stopped in the current step: an error drops them before it is printed.
static SERVERS: Mutex<Vec<Arc<Mutex<Server>>>> = Mutex::new(Vec::new());

/// A process that must keep running, or the benchmark fails. It is killed on drop.
#[derive(Debug)]
pub(crate) struct ServerProcess(Arc<Mutex<Server>>);

#[derive(Debug)]
struct Server {
    /// The command line up to its first long flag.
    name: String,
    child: Child,
    log: File,
    is_stopped: bool,
    unexpected_exit: Option<ExitStatus>,
}

impl ServerProcess {
    pub(crate) fn spawn(command: &mut Command) -> Result<Self, Failure> {
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let words = words.map(|word| word.to_string_lossy()).take_while(|word| !word.starts_with("--"));
        let name = Vec::from_iter(words).join(" ");

        let log = tempfile::tempfile()?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
        let child = command.spawn().map_err(|error| format!("{name}: {error}"))?;

        let server = Server { name, child, log, is_stopped: false, unexpected_exit: None };
        let server = Arc::new(Mutex::new(server));
        SERVERS.lock().push(Arc::clone(&server));
        Ok(Self(server))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.lock().child.id()
    }

    pub(crate) async fn wait_for_output(&self, text: &str) -> Result<(), Failure> {
        while !self.0.lock().recent_output()?.contains(text) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends a signal, and waits for the exit.
    pub(crate) async fn stop(self, signal: Signal) -> Result<(), Failure> {
        self.0.lock().terminate(signal)?;

        while self.0.lock().child.try_wait()?.is_none() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        self.0.lock().kill();
    }
}

/// Fails if a server has exited by itself.
pub(crate) fn check_all() -> Result<(), Failure> {
    SERVERS.lock().iter().try_for_each(|server| server.lock().check())
}

pub(crate) fn kill_all() {
    SERVERS.lock().iter().for_each(|server| server.lock().kill());
}

pub(crate) fn forget_stopped() {
    SERVERS.lock().retain(|server| !server.lock().is_stopped);
}

/// Returns the log tails of the servers that have exited by themselves or, if none has, of all.
pub(crate) fn log_tails() -> String {
    let has_any_exited = check_all().is_err();

    let servers = SERVERS.lock();
    let servers = servers.iter().map(|server| server.lock());
    let suspects = servers.filter(|server| !has_any_exited || server.unexpected_exit.is_some());
    suspects.map(|server| server.log_tail()).collect()
}

impl Server {
    fn check(&mut self) -> Result<(), Failure> {
        if !self.is_stopped {
            self.unexpected_exit = self.child.try_wait()?;
        }

        match self.unexpected_exit {
            Some(_) => Err(format!("{} has exited", self.name).into()),
            None => Ok(()),
        }
    }

    fn terminate(&mut self, signal: Signal) -> Result<(), Failure> {
        self.check()?;
        self.is_stopped = true;
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    fn kill(&mut self) {
        if self.check().is_ok() && self.child.kill().is_ok() {
            // Waiting fails only if there is no process left to wait for.
            let _ = self.child.wait();
        }
        self.is_stopped = true;
    }

    fn recent_output(&self) -> std::io::Result<String> {
        let end = self.log.metadata()?.len();
        let start = end.saturating_sub(TAIL_BYTES);

        let mut bytes = vec![0; (end - start) as usize];
        self.log.read_exact_at(&mut bytes, start)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn log_tail(&self) -> String {
        let output = self.recent_output().unwrap_or_else(|error| error.to_string());
        let lines = Vec::from_iter(output.lines());
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");

        let status = self.unexpected_exit.map(|status| format!(" ({status})")).unwrap_or_default();
        format!("\n--- log of {}{status} ---\n{tail}", self.name)
    }
}
