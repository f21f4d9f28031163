//! The controller manager process under test.

use std::path::Path;
use std::process::Command;

use crate::Failure;
use crate::server_process::ServerProcess;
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
pub(super) struct ControllerProcess(ServerProcess);

impl ControllerProcess {
    pub(super) fn start(path: &Path, kubeconfig: &Path) -> Result<Self, Failure> {
        let mut command = Command::new(path);
        command.arg("--kubeconfig").arg(kubeconfig).args(FLAGS);
        Ok(Self(ServerProcess::spawn(&mut command)?))
    }

    /// Returns the CPU time used so far, in seconds.
    pub(super) fn cpu(&self) -> Result<f64, Failure> {
        machine::cpu_seconds(self.0.pid())
    }

    /// Returns the resident memory in MiB.
    pub(super) fn memory(&self) -> Result<f64, Failure> {
        machine::memory(self.0.pid(), "VmRSS")
    }
}
