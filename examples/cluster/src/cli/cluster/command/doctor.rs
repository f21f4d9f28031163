//! The `cluster doctor` subcommand.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{DoctorOptions, diagnose, write_bundle};
use kube_cluster_machine::{Finding, MachineConfig, Severity};
use kube_cluster_programs::progress::Progress;

use crate::cli::cluster::Flags;

#[derive(Args, Debug)]
pub(super) struct DoctorCommand {
    /// Also write the results, the status, the settings and the logs to a new .tar.gz file, for a bug report. It
    /// holds no keys, tokens or Secrets.
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// IP addresses or CIDRs of all nodes, for the firewall commands.
    /// By default, the subnets of this node's private addresses.
    #[arg(long, value_name = "SOURCES", value_delimiter = ',', value_parser = parse_source)]
    allow_nodes: Vec<IpNet>,
    /// IP addresses or CIDRs of the control plane nodes, to which the firewall commands open etcd.
    /// By default, an etcd member admits all nodes.
    #[arg(long, value_name = "SOURCES", value_delimiter = ',', value_parser = parse_source)]
    allow_control_plane: Vec<IpNet>,
    /// An error in the config file. Reading the file adds this argument, so that the other checks still run.
    #[arg(long = "config-error", hide = true)]
    config_errors: Vec<String>,
    #[command(flatten)]
    flags: Flags,
}

impl DoctorCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let Self { bundle, allow_nodes, allow_control_plane, config_errors, flags } = self;
        let config = MachineConfig::try_from(flags)?;
        let run_container = true;
        let options = assign!(DoctorOptions::default(); allow_nodes, allow_control_plane, run_container);

        let mut findings = diagnose(&config, &options).await;
        if !config_errors.is_empty() {
            findings.retain(|finding| finding.subject != "config" || finding.severity.is_some());
        }
        Progress::new().say(&render(config_errors.iter().map(String::as_str), &findings));

        if let Some(file) = bundle {
            // The cause of an error may quote the file, so the bundle gets only its location.
            let locations = config_errors.iter().filter_map(|error| error.split(": ").next());
            write_bundle(config, render(locations, &findings), &file).await?;
            Progress::new().say(&format!("wrote {}; look through it before you share it", file.display()));
        }

        let failures = findings.iter().filter(|finding| finding.severity == Some(Severity::Error));
        match failures.count() + config_errors.len() {
            0 => Ok(()),
            1 => Err("1 check has failed".into()),
            failed => Err(format!("{failed} checks have failed").into()),
        }
    }
}

fn render<'e>(config_errors: impl Iterator<Item = &'e str>, findings: &[Finding]) -> String {
    let errors = config_errors.map(|error| row("config", Some(Severity::Error), error, "correct the file"));
    let rest = findings.iter().map(|it| row(it.subject, it.severity, &it.message, &it.remedy));
    Vec::from_iter(errors.chain(rest)).join("\n")
}

fn row(subject: &str, severity: Option<Severity>, message: &str, remedy: &str) -> String {
    let level = match severity {
        None => "ok",
        Some(Severity::Warning) => "warning",
        Some(_) => "FAILED",
    };

    let remedy = if remedy.is_empty() { String::new() } else { format!("\n{:24}remedy: {remedy}", "") };
    format!("  {level:<8} {subject:<13}{message}{remedy}")
}

fn parse_source(text: &str) -> Result<IpNet, &'static str> {
    let address = text.parse::<IpAddr>().map(IpNet::from);
    address.or_else(|_| text.parse()).map_err(|_| "expected an IP address or a CIDR")
}
