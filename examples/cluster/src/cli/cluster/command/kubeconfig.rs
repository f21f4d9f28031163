//! The `cluster kubeconfig` subcommand, which gives other users access to the cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::UserKubeconfig;
use kube_cluster_programs::progress::Progress;

use super::token::AdminFlags;

#[derive(Subcommand, Debug)]
pub(super) enum KubeconfigCommand {
    /// Write a kubeconfig with a new client certificate, and show the user's roles. Grants no permissions.
    Create(CreateFlags),
}

#[derive(Args, Debug)]
pub(super) struct CreateFlags {
    /// The user name, as in role bindings and audit logs.
    #[arg(value_name = "USER")]
    user: String,
    /// A group of the user; repeat the flag for several.
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// How long the certificate is valid, such as 8h or 90d: at least 10m, and by default at most a year. It cannot be revoked.
    #[arg(long, default_value = "30d", value_parser = parse_validity, value_name = "DURATION")]
    validity: Duration,
    /// The namespace that kubectl uses by default.
    #[arg(long, short, value_name = "NAME")]
    namespace: Option<String>,
    /// The API server's URL [default: the address for joining machines].
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// The file to create, with mode 0600 [default: USER.kubeconfig].
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    administrator: AdminFlags,
}

impl KubeconfigCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let Self::Create(flags) = self;

        let mut kubeconfig = UserKubeconfig::new(flags.user);
        kubeconfig.groups = flags.groups;
        kubeconfig.validity = flags.validity;
        kubeconfig.namespace = flags.namespace;
        kubeconfig.server = flags.server;
        kubeconfig.output = flags.output;

        kubeconfig.create(&flags.administrator.into(), &Progress::new()).await
    }
}

/// Parses whole days, for which Go's durations have no unit, or such a duration. The error is the message that clap shows.
fn parse_validity(text: &str) -> Result<Duration, &'static str> {
    if let Some(days) = text.strip_suffix('d')
        && let Ok(days) = days.parse::<u32>()
    {
        return Ok(Duration::from_hours(u64::from(days) * 24));
    }
    kube_api_values::duration::parse_unsigned(text).map_err(|_| "expected a duration such as 8h or 90d")
}
