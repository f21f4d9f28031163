//! The store binaries being compared, and their running processes.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;

use super::machine;
use crate::Failure;
use crate::server_process::ServerProcess;

/// A binary that accepts etcd's flags.
#[derive(Clone, Debug)]
pub(crate) struct StoreBinary {
    path: PathBuf,
    /// Extra flags for this binary only.
    extra_flags: &'static [&'static str],
    is_ours: bool,
}

impl StoreBinary {
    pub(super) fn ours(path: PathBuf) -> Self {
        Self { path, extra_flags: &[], is_ours: true }
    }

    pub(super) fn etcd(path: PathBuf) -> Self {
        Self { path, extra_flags: &["--logger", "zap", "--log-level", "error"], is_ours: false }
    }

    /// Returns the first line of the `--version` output.
    pub(super) fn version(&self) -> Result<String, Failure> {
        let output = Command::new(&self.path).arg("--version").output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(text.lines().next().unwrap_or_default().to_owned())
    }

    /// Starts one cluster member, pinned to the server CPU.
    fn start(&self, member: &MemberConfig, group: &[MemberConfig]) -> Result<ServerProcess, Failure> {
        let url = |address: &str| format!("http://{address}");
        let mut command = Command::new(&self.path);
        command.arg("--data-dir").arg(&member.data).args(self.extra_flags);
        command.args(["--name", &member.name, "--quota-backend-bytes", "17179869184"]);
        command.args(["--listen-client-urls", &url(&member.clients)]);
        command.args(["--advertise-client-urls", &url(&member.clients)]);
        // A standalone `kube-store` runs without a Raft log, but etcd always needs one.
        if group.len() > 1 || !self.is_ours {
            let all: Vec<_> = group.iter().map(|m| format!("{}={}", m.name, url(&m.peers))).collect();
            command.args(["--listen-peer-urls", &url(&member.peers)]);
            command.args(["--initial-advertise-peer-urls", &url(&member.peers)]);
            command.args(["--initial-cluster", &all.join(",")]);
        }
        // A child process and all its threads inherit the parent's CPU affinity.
        machine::pin(machine::SERVER_CPU)?;
        let child = ServerProcess::spawn(&mut command);
        machine::pin(machine::LOAD_CPU)?;
        child
    }
}

#[derive(Debug)]
struct MemberConfig {
    name: String,
    data: PathBuf,
    clients: String,
    peers: String,
}

impl MemberConfig {
    fn new(number: usize, dir: &Path) -> Result<Self, Failure> {
        let name = format!("member-{number}");
        Ok(Self { data: dir.join(&name), name, clients: free_address()?, peers: free_address()? })
    }
}

fn free_address() -> Result<String, Failure> {
    Ok(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// A running store cluster or standalone server in a temporary directory. Its processes are killed on drop.
#[derive(Debug)]
pub(super) struct StoreCluster {
    program: StoreBinary,
    members: Vec<MemberConfig>,
    running: Vec<ServerProcess>,
    _dir: tempfile::TempDir,
}

impl StoreCluster {
    /// Starts `count` members with empty data directories.
    pub(super) fn start(program: &StoreBinary, count: usize) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let members =
            (0..count).map(|number| MemberConfig::new(number, dir.path())).collect::<Result<_, _>>()?;
        let mut server = Self { program: program.clone(), members, running: Vec::new(), _dir: dir };
        server.restart()?;
        Ok(server)
    }

    /// Starts the stopped members on their data directories.
    pub(super) fn restart(&mut self) -> Result<(), Failure> {
        for member in &self.members {
            self.running.push(self.program.start(member, &self.members)?);
        }
        Ok(())
    }

    pub(super) async fn stop(&mut self) -> Result<(), Failure> {
        for member in self.running.drain(..) {
            member.stop(Signal::TERM).await?;
        }
        Ok(())
    }

    /// Returns each member's client address.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.clients.clone()).collect()
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.running.iter().map(ServerProcess::pid).collect()
    }

    /// Returns the total CPU time of all members, in seconds.
    pub(super) fn cpu(&self) -> Result<f64, Failure> {
        self.pids().into_iter().map(machine::cpu_seconds).sum()
    }
}
