//! A `cluster` process whose CPU time and memory are measured.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kube::Client;
use kube_cluster::cli::client;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::Failure;
use crate::server_process::ServerProcess;
use crate::store::machine;

/// Leaves room for thousands of nodes and Services, and disables what depends on the machine's disk.
const FLAGS: [&str; 4] = [
    "--cluster-cidr=10.0.0.0/11",
    "--service-cidr=10.96.0.0/16",
    "--eviction-hard=memory.available<100Mi",
    "--image-gc-high-threshold=100",
];
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The cluster is idle if it uses less than `IDLE_CPU` seconds in this time, which exceeds its longest batching delay.
const IDLE_WINDOW: Duration = Duration::from_millis(1100);
const IDLE_CPU: f64 = 0.03;
/// The share of its CPU time so far that an idle cluster may use in addition. Periodic checks, as of thousands of
/// nodes' heartbeats, never end, and waiting for them would add their cost to the larger run alone.
const IDLE_SHARE: f64 = 0.01;
/// The number of windows after which a cluster that is still busy is measured anyway.
const MAX_WINDOWS: usize = 30;

/// CPU time in seconds, and anonymous resident memory in MiB.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    pub(super) cpu: f64,
    pub(super) memory: f64,
}

pub(super) struct MeasuredCluster {
    program: PathBuf,
    child: ServerProcess,
    dir: tempfile::TempDir,
}

impl MeasuredCluster {
    /// Starts a cluster with its demo in the calling thread's network namespace.
    pub(super) fn spawn(program: &Path, flags: &[String]) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let mut command = Command::new(program);
        command.args(FLAGS).args(flags).arg("--data-dir").arg(dir.path().join("data"));
        let child = ServerProcess::spawn(command.as_std_mut())?;
        Ok(Self { program: program.to_owned(), child, dir })
    }

    /// Waits until the demo answers, and returns an administrator's client.
    pub(super) async fn wait_until_serving(&self) -> Result<Client, Failure> {
        let started = timeout(START_TIMEOUT, self.child.wait_for_output("Ctrl-C")).await;
        started.map_err(|_| "the cluster does not start")??;

        client::from_kubeconfig(&self.dir.path().join("data/admin.kubeconfig")).await
    }

    /// Waits until the cluster has finished its work, and returns its usage so far.
    pub(super) async fn usage_when_idle(&self) -> Result<Usage, Failure> {
        let pid = self.child.pid();
        let mut cpu = machine::cpu_seconds(pid)?;
        for _ in 0..MAX_WINDOWS {
            sleep(IDLE_WINDOW).await;
            let before = std::mem::replace(&mut cpu, machine::cpu_seconds(pid)?);
            if cpu - before < IDLE_CPU + IDLE_SHARE * cpu {
                break;
            }
        }
        Ok(Usage { cpu, memory: machine::memory(pid, "RssAnon")? })
    }

    /// Ends the cluster, and removes its containers and network rules.
    pub(super) async fn remove(self) -> Result<(), Failure> {
        drop(self.child);

        let mut command = Command::new(&self.program);
        let done =
            command.arg("--clean").arg("--data-dir").arg(self.dir.path().join("data")).output().await?;
        if !done.status.success() {
            return Err(format!("cluster --clean failed: {}", String::from_utf8_lossy(&done.stderr)).into());
        }
        Ok(())
    }
}
