//! The `cluster doctor` subcommand, which runs the preflight checks and prints their results.

use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{DoctorOptions, diagnose, write_bundle};
use kube_cluster_machine::{Finding, MachineConfig, Severity};
use kube_cluster_programs::progress::Progress;

use crate::cli::cluster::flags::{Flags, parse_network};

/// The subject of the check of the configuration.
const CONFIG_SUBJECT: &str = "config";
/// The column at which a row's message starts, and so its remedy on the next line.
const MESSAGE_COLUMN: usize = 24;

#[derive(Args, Debug)]
pub(super) struct DoctorCommand {
    /// Also write the results, the status, the settings and the logs to a new .tar.gz file, for a bug report. It
    /// holds no keys, tokens or Secrets.
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// IP addresses or CIDRs of all nodes, for the firewall commands.
    /// By default, the subnets of this node's private addresses.
    #[arg(long, value_name = "SOURCES", value_delimiter = ',', value_parser = parse_network)]
    allow_nodes: Vec<IpNet>,
    /// IP addresses or CIDRs of the control plane nodes, to which the firewall commands open etcd.
    /// By default, an etcd member admits all nodes.
    #[arg(long, value_name = "SOURCES", value_delimiter = ',', value_parser = parse_network)]
    allow_control_plane: Vec<IpNet>,
    /// An error in the config file. Reading the file adds this argument, so that the other checks still run.
    #[arg(long = "config-error", hide = true)]
    config_errors: Vec<String>,
    #[command(flatten)]
    flags: Flags,
}

impl DoctorCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let config = MachineConfig::try_from(self.flags)?;
        let mut options = DoctorOptions::default();
        options.allow_nodes = self.allow_nodes;
        options.allow_control_plane = self.allow_control_plane;
        options.run_container = true;

        // The check of the configuration sees only the valid entries, so its success would contradict the errors.
        let mut findings = diagnose(&config, &options).await;
        if !self.config_errors.is_empty() {
            findings.retain(|finding| finding.subject != CONFIG_SUBJECT || finding.severity.is_some());
        }
        Progress::new().say(&render(self.config_errors.iter().map(String::as_str), &findings));

        if let Some(file) = self.bundle {
            // The cause of an error may quote the file, so the bundle gets only its location.
            let locations = self.config_errors.iter().filter_map(|error| error.split(": ").next());
            write_bundle(config, render(locations, &findings), &file).await?;
            Progress::new().say(&format!("wrote {}; look through it before you share it", file.display()));
        }

        let failures = findings.iter().filter(|finding| finding.severity == Some(Severity::Error));
        match failures.count() + self.config_errors.len() {
            0 => Ok(()),
            1 => Err("1 check has failed".into()),
            failed => Err(format!("{failed} checks have failed").into()),
        }
    }
}

fn render<'e>(config_errors: impl Iterator<Item = &'e str>, findings: &[Finding]) -> String {
    let mut rows = Vec::new();
    for error in config_errors {
        rows.push(row(CONFIG_SUBJECT, Some(Severity::Error), error, "correct the file"));
    }
    for finding in findings {
        rows.push(row(finding.subject, finding.severity, &finding.message, &finding.remedy));
    }
    rows.join("\n")
}

fn row(subject: &str, severity: Option<Severity>, message: &str, remedy: &str) -> String {
    let level = match severity {
        None => "ok",
        Some(Severity::Warning) => "warning",
        Some(_) => "FAILED",
    };

    let line = format!("  {level:<8} {subject:<13}{message}");
    if remedy.is_empty() {
        return line;
    }
    format!("{line}\n{}remedy: {remedy}", " ".repeat(MESSAGE_COLUMN))
}
