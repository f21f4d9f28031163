//! The `cluster doctor` subcommand.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_machine::{self as machine, DoctorOptions};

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
        let run_container = true;
        let options = assign!(DoctorOptions::default(); bundle, allow_nodes, allow_control_plane, config_errors, run_container);

        machine::doctor_with(flags.try_into()?, options).await
    }
}

fn parse_source(text: &str) -> Result<IpNet, &'static str> {
    let address = text.parse::<IpAddr>().map(IpNet::from);
    address.or_else(|_| text.parse()).map_err(|_| "expected an IP address or a CIDR")
}
