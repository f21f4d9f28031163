//! The processes of a control plane.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use crate::Failure;
use crate::store::machine;

pub(super) const PORT: u16 = 6443;
/// Room for 8,192 nodes, and for all Services.
pub(super) const POD_CIDR: &str = "10.0.0.0/11";
pub(super) const SERVICE_CIDR: &str = "10.96.0.0/16";

/// Killed when dropped.
pub(super) struct Plane {
    commands: Vec<Command>,
    processes: Vec<Child>,
    /// The CPU time of processes that have ended.
    spent: f64,
    dir: tempfile::TempDir,
}

impl Plane {
    /// Starts the `cluster` beside this program, or the stock programs in a folder, and waits for the CA.
    pub(super) async fn start(peer_bin: Option<&Path>) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let commands = match peer_bin {
            Some(folder) => super::stock::commands(folder, dir.path())?,
            None => vec![ours(dir.path())?],
        };
        let mut plane = Self { commands, processes: Vec::new(), spent: 0.0, dir };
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

    /// Kills it and starts it again.
    pub(super) async fn crash(&mut self) -> Result<(), Failure> {
        self.spent = self.cpu()?;
        for mut process in std::mem::take(&mut self.processes) {
            process.kill().await?;
        }
        self.launch()
    }

    /// Fails with the end of the log if a process has exited.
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

    fn sum(&self, of: impl Fn(u32) -> Result<f64, Failure>) -> Result<f64, Failure> {
        self.processes.iter().filter_map(Child::id).map(of).sum()
    }

    /// In seconds.
    pub(super) fn cpu(&self) -> Result<f64, Failure> {
        Ok(self.spent + self.sum(machine::cpu_seconds)?)
    }

    /// The most resident memory since this was last asked, in MiB.
    pub(super) fn peak(&self) -> Result<f64, Failure> {
        self.sum(|pid| {
            machine::memory(pid, "VmHWM").and_then(|peak| machine::forget_peak(pid).map(|()| peak))
        })
    }

    /// A new client certificate from the cluster's CA.
    pub(super) fn identity(&self, user: &str, group: &str) -> Result<rustls::ClientConfig, Failure> {
        let read = |file| std::fs::read_to_string(self.dir.path().join("data/pki").join(file));
        let (ca, key, mut params) = (
            read("ca.crt")?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
            CertificateParams::default(),
        );
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.distinguished_name.push(DnType::CommonName, user);
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let certificate =
            params.signed_by(&key, &Issuer::from_ca_cert_pem(&ca, KeyPair::from_pem(&read("ca.key")?)?)?)?;
        crate::tls::client(&ca, &certificate.pem(), &key.serialize_pem())
    }
}

fn ours(dir: &Path) -> Result<Command, Failure> {
    let mut command = Command::new(std::env::current_exe()?.with_file_name("cluster"));
    command.args(["--runtime=fake", "--no-demo", "--cluster-cidr", POD_CIDR, "--service-cidr", SERVICE_CIDR]);
    // What the stock control plane does not have either.
    command.arg("--disable=dns,ingress,kube-proxy,metrics-server,network-policy");
    command.arg("--data-dir").arg(dir.join("data"));
    Ok(command)
}
