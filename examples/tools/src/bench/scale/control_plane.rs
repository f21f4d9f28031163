//! Runs a control plane's processes.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::Failure;
use crate::store::machine;

pub(super) const PORT: u16 = 6443;
/// The pod CIDR, large enough for 8,192 nodes.
pub(super) const POD_CIDR: &str = "10.0.0.0/11";
pub(super) const SERVICE_CIDR: &str = "10.96.0.0/16";

/// The processes of a control plane, which are killed on drop.
pub(super) struct ControlPlaneProcesses {
    commands: Vec<Command>,
    processes: Vec<Child>,
    /// The CPU time of processes that have exited, in seconds.
    exited_cpu: f64,
    dir: tempfile::TempDir,
}

impl ControlPlaneProcesses {
    /// Starts the `cluster` binary next to this one, or upstream's binaries in `peer_bin`, and waits for the CA.
    pub(super) async fn start(peer_bin: Option<&Path>) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let commands = match peer_bin {
            Some(bin_dir) => super::upstream::commands(bin_dir, dir.path())?,
            None => vec![cluster_command(dir.path())?],
        };
        let mut plane = Self { commands, processes: Vec::new(), exited_cpu: 0.0, dir };
        plane.launch()?;
        while !plane.dir.path().join("data/admin.kubeconfig").exists() {
            plane.check()?;
            sleep(Duration::from_millis(50)).await;
        }
        Ok(plane)
    }

    fn log(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    fn launch(&mut self) -> Result<(), Failure> {
        let log = std::fs::File::options().create(true).append(true).open(self.log())?;
        for command in &mut self.commands {
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?).kill_on_drop(true);
            let spawned = command.spawn();
            self.processes.push(
                spawned.map_err(|error| format!("{}: {error}", command.as_std().get_program().display()))?,
            );
        }
        Ok(())
    }

    /// Kills and restarts the control plane.
    pub(super) async fn crash(&mut self) -> Result<(), Failure> {
        self.exited_cpu = self.cpu()?;
        for mut process in std::mem::take(&mut self.processes) {
            process.kill().await?;
        }
        self.launch()
    }

    /// Fails with the tail of the log if a process has exited.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        let Some(status) = self.processes.iter_mut().find_map(|process| process.try_wait().ok()?) else {
            return Ok(());
        };
        let log = std::fs::read_to_string(self.log())?;
        let lines: Vec<_> = log.lines().collect();
        Err(format!(
            "the control plane has ended ({status}):\n{}",
            lines[lines.len().saturating_sub(10)..].join("\n")
        )
        .into())
    }

    fn sum(&self, metric: impl Fn(u32) -> Result<f64, Failure>) -> Result<f64, Failure> {
        self.processes.iter().filter_map(Child::id).map(metric).sum()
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
        let read = |file| std::fs::read_to_string(self.dir.path().join("data/pki").join(file));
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

fn cluster_command(dir: &Path) -> Result<Command, Failure> {
    let mut command = low_priority_command(&std::env::current_exe()?.with_file_name("cluster"));
    command.args(["--runtime=fake", "--no-demo", "--cluster-cidr", POD_CIDR, "--service-cidr", SERVICE_CIDR]);
    // Disables the components that the upstream control plane does not have either.
    command.arg("--disable=dns,ingress,kube-proxy,metrics-server,network-policy");
    command.arg("--data-dir").arg(dir.join("data"));
    Ok(command)
}
