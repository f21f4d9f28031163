//! Runs a control plane's processes.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rustix::process::Signal;
use tokio::time::sleep;

use super::client::SimulatedClient;
use super::encoding::Encoding;
use super::harness::FIRST_NON_NODE_CLIENT;
use crate::Failure;
use crate::server_process::ServerProcess;
use crate::store::machine;

pub(super) const PORT: u16 = 6443;
/// The pod CIDR, large enough for 8,192 nodes.
pub(super) const POD_CIDR: &str = "10.0.0.0/11";
pub(super) const SERVICE_CIDR: &str = "10.96.0.0/16";
/// Disables the components that the upstream control plane does not have either.
pub(super) const CONTROL_PLANE_ONLY: &str = "--disable=dns,ingress,kube-proxy,metrics-server,network-policy";

#[derive(Clone)]
pub(super) enum ControlPlane {
    /// A `cluster` binary.
    Cluster(PathBuf),
    /// The directory of upstream's binaries.
    Upstream(PathBuf),
}

impl ControlPlane {
    pub(super) async fn start(&self) -> Result<ControlPlaneProcesses, Failure> {
        match self {
            Self::Cluster(program) => {
                ControlPlaneProcesses::cluster(low_priority_command(program), &[CONTROL_PLANE_ONLY]).await
            }
            Self::Upstream(bin_dir) => {
                let dir = tempfile::tempdir()?;
                ControlPlaneProcesses::start(
                    super::upstream::commands(bin_dir, dir.path(), low_priority_command)?,
                    dir,
                )
                .await
            }
        }
    }
}

impl fmt::Display for ControlPlane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(program) => write!(f, "{}", program.display()),
            Self::Upstream(_) => f.write_str("stock"),
        }
    }
}

/// The processes of a control plane, which are killed on drop.
pub(super) struct ControlPlaneProcesses {
    commands: Vec<Command>,
    processes: Vec<ServerProcess>,
    /// The CPU time of processes that have exited, in seconds.
    exited_cpu: f64,
    dir: tempfile::TempDir,
}

impl ControlPlaneProcesses {
    /// Starts `command`, which ends in a `cluster` binary. Its flags must exist in the last release.
    pub(super) async fn cluster(mut command: Command, flags: &[&str]) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        command.args([
            "--runtime=fake",
            "--no-demo",
            "--cluster-cidr",
            POD_CIDR,
            "--service-cidr",
            SERVICE_CIDR,
        ]);
        command.args(flags).arg("--data-dir").arg(dir.path().join("data"));

        Self::start(vec![command], dir).await
    }

    /// Starts the processes, and waits for the CA.
    async fn start(commands: Vec<Command>, dir: tempfile::TempDir) -> Result<Self, Failure> {
        let mut plane = Self { commands, processes: Vec::new(), exited_cpu: 0.0, dir };
        plane.launch()?;
        while !plane.data_dir().join("admin.kubeconfig").exists() {
            sleep(Duration::from_millis(50)).await;
        }
        Ok(plane)
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn process(&self) -> Result<&ServerProcess, Failure> {
        Ok(self.processes.first().ok_or("the control plane has no process")?)
    }

    /// Returns the process ID of a `cluster`.
    pub(super) fn pid(&self) -> Result<u32, Failure> {
        Ok(self.process()?.pid())
    }

    /// Waits until a `cluster` has started, and returns an administrator's client.
    pub(super) async fn wait_until_serving(&self) -> Result<Rc<SimulatedClient>, Failure> {
        self.process()?.wait_for_output("Ctrl-C").await?;

        let tls = self.identity("admin", "system:masters")?;
        Ok(SimulatedClient::new(FIRST_NON_NODE_CLIENT, tls, Encoding::Json, Rc::default()))
    }

    fn launch(&mut self) -> Result<(), Failure> {
        self.processes = self.commands.iter_mut().map(ServerProcess::spawn).collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Kills and restarts the control plane.
    pub(super) async fn crash(&mut self) -> Result<(), Failure> {
        self.exited_cpu = self.cpu()?;
        for process in std::mem::take(&mut self.processes) {
            process.stop(Signal::KILL).await?;
        }
        self.launch()
    }

    fn sum(&self, metric: impl Fn(u32) -> Result<f64, Failure>) -> Result<f64, Failure> {
        self.processes.iter().map(ServerProcess::pid).map(metric).sum()
    }

    /// Returns the total CPU time in seconds.
    pub(super) fn cpu(&self) -> Result<f64, Failure> {
        Ok(self.exited_cpu + self.sum(machine::cpu_seconds)?)
    }

    /// Returns the peak RSS in MiB since the previous call.
    pub(super) fn take_peak_rss(&self) -> Result<f64, Failure> {
        self.sum(|pid| {
            machine::memory(pid, "VmHWM").and_then(|peak| machine::reset_peak_rss(pid).map(|()| peak))
        })
    }

    /// Returns a TLS config with a new client certificate from the cluster's CA.
    pub(super) fn identity(&self, user: &str, group: &str) -> Result<rustls::ClientConfig, Failure> {
        let read = |file| std::fs::read_to_string(self.data_dir().join("pki").join(file));
        let ca = read("ca.crt")?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.distinguished_name.push(DnType::CommonName, user);
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let certificate =
            params.signed_by(&key, &Issuer::from_ca_cert_pem(&ca, KeyPair::from_pem(&read("ca.key")?)?)?)?;
        crate::tls::client(&ca, &certificate.pem(), &key.serialize_pem())
    }
}

/// Returns a command that yields the CPU to the simulated nodes. Real nodes have CPUs of their own; starved ones would
/// miss their Lease renewals whatever the server does.
pub(super) fn low_priority_command(program: &Path) -> Command {
    let mut command = Command::new("nice");
    command.args(["-n", "10"]).arg(program);
    command
}
