//! The controller manager process under test.

use std::path::Path;
use std::process::Stdio;

use tokio::process::{Child, Command};

use crate::Failure;
use crate::store::machine;

/// Flags that disable leader election, client-side rate limiting and per-controller credentials.
const FLAGS: [&str; 5] = [
    "--leader-elect=false",
    "--secure-port=0",
    "--use-service-account-credentials=false",
    "--kube-api-qps=100000",
    "--kube-api-burst=100000",
];

/// A running controller manager, which is killed on drop.
pub(super) struct ControllerProcess(Child);

impl ControllerProcess {
    pub(super) fn start(path: &Path, kubeconfig: &Path) -> Result<Self, Failure> {
        let mut command = Command::new(path);
        command.arg("--kubeconfig").arg(kubeconfig).args(FLAGS).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self(command.spawn()?))
    }

    /// Awaits `done`, failing if the controller manager exits first.
    pub(super) async fn wait_for<T>(
        &mut self,
        done: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            done = done => done,
            status = self.0.wait() => Err(format!("the controllers have ended: {}", status?).into()),
        }
    }

    fn pid(&self) -> Result<u32, Failure> {
        self.0.id().ok_or_else(|| "the controllers have ended".into())
    }

    /// Returns the CPU time used so far, in seconds.
    pub(super) fn cpu(&self) -> Result<f64, Failure> {
        machine::cpu_seconds(self.pid()?)
    }

    /// Returns the resident memory in MiB.
    pub(super) fn memory(&self) -> Result<f64, Failure> {
        machine::memory(self.pid()?, "VmRSS")
    }
}
