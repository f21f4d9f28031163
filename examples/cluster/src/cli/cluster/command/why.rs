//! The `cluster why` subcommand, which prints the console's diagnosis.

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use kube_cluster_compose::{Failure, explained};
use kube_cluster_machine::named::Endpoint;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::roles::ExitError;
use kube_cluster_programs::{client, reach, stdio};
use kube_console::why::{Diagnoser, Report, Severity};

use super::context::load_kubeconfig;
use super::named;
use super::status::OutputFormat;

const TIMEOUT: Duration = Duration::from_secs(300);
const EXIT_NOT_RUN: u8 = 2;

// The documented values of `Endpoint::name` for a named cluster's ingress.
const HTTP_INGRESS: &str = "HTTP ingress";
const HTTPS_INGRESS: &str = "HTTPS ingress";

#[derive(Args, Debug)]
#[command(after_help = "Exit status: 0 no findings, 1 findings, 2 could not run.")]
pub(super) struct WhyCommand {
    /// Objects such as deploy/web, or kinds such as nodes [default: the whole namespace].
    #[arg(value_name = "KIND[/NAME]")]
    targets: Vec<String>,
    /// The namespace [default: that of the context].
    #[arg(long, short, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Look in every namespace.
    #[arg(long, short = 'A', conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Send `GET /` to the pods that Services select, through the API server. Needs permission to get pods/proxy.
    #[arg(long)]
    probe: bool,
    /// Send a `GET` for each Ingress rule, or for --url, from this machine to the controller's address. Follows no redirect.
    #[arg(long)]
    request: bool,
    /// Check NetworkPolicies for this client: POD, NAMESPACE/POD or an IP address.
    #[arg(long, value_name = "CLIENT")]
    from: Option<String>,
    /// Follow only the Ingress rule that serves this URL.
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// The lowest severity that makes the exit status 1. With `info`, whatever is not verified fails too.
    #[arg(long, value_enum, default_value = "warning", value_name = "SEVERITY")]
    fail_on: Threshold,
    /// The output format.
    #[arg(long, short, value_enum, default_value = "text", value_name = "FORMAT")]
    output: OutputFormat,
    /// Path to the kubeconfig file [default: as kubectl finds it, or else that of this machine's cluster].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use [default: the current one].
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Threshold {
    Info,
    Warning,
    Error,
}

impl WhyCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let report = self.report().await.map_err(|error| not_run(&*error))?;

        let output = match self.output {
            OutputFormat::Text => self.with_host_addresses(report.to_string()).await,
            OutputFormat::Json => serde_json::to_string_pretty(&report)?,
        };
        Progress::new().say(&output);
        stdio::ensure_written().map_err(|error| not_run(&error))?;

        let threshold = match self.fail_on {
            Threshold::Info => Severity::Info,
            Threshold::Warning => Severity::Warning,
            Threshold::Error => Severity::Error,
        };
        if report.severity() < threshold {
            return Ok(());
        }

        match report.count(threshold) {
            0 => Err("not everything was checked".into()),
            1 => Err("1 object needs attention".into()),
            count => Err(format!("{count} objects need attention").into()),
        }
    }

    /// Appends a named cluster's addresses on the host, because those in the report exist only inside the cluster.
    async fn with_host_addresses(&self, report: String) -> String {
        match named::host_addresses(self.kubeconfig.as_deref(), self.context.as_deref()).await {
            Some(table) => format!("{report}\n\n{table}"),
            None => report,
        }
    }

    async fn report(&self) -> Result<Report, Failure> {
        let diagnoser = self.diagnoser().await?;
        let targets: Vec<&str> = self.targets.iter().map(String::as_str).collect();

        let Ok(report) = tokio::time::timeout(TIMEOUT, diagnoser.diagnose(&targets)).await else {
            return Err("timed out reading the objects of the cluster".into());
        };
        Ok(report?)
    }

    async fn diagnoser(&self) -> Result<Diagnoser, Failure> {
        let kubeconfig = load_kubeconfig(self.kubeconfig.as_deref(), self.context.as_deref())?;
        let config = client::config(kubeconfig).await?;
        let namespace = self.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());

        let mut diagnoser = Diagnoser::new(reach::client(config)?, namespace)
            .with_source(self.from.clone().unwrap_or_default())
            .with_url(self.url.clone().unwrap_or_default());
        if self.all_namespaces {
            diagnoser = diagnoser.with_all_namespaces();
        }
        if self.probe {
            diagnoser = diagnoser.with_probe();
        }
        if self.request {
            diagnoser = self.with_request(diagnoser).await?;
        }
        Ok(diagnoser)
    }

    /// Lets the diagnoser send requests to the ingress.
    async fn with_request(&self, diagnoser: Diagnoser) -> Result<Diagnoser, Failure> {
        let Some(cluster) = named::of_context(self.kubeconfig.as_deref(), self.context.as_deref()) else {
            return Ok(diagnoser.with_request());
        };

        // The addresses that a named cluster publishes may belong to other machines on the host's network.
        let endpoints = cluster.status().await?.endpoints;
        let http = host_address(&endpoints, HTTP_INGRESS);
        let https = host_address(&endpoints, HTTPS_INGRESS);
        Ok(diagnoser.with_forwarded_request(http, https))
    }
}

fn host_address(endpoints: &[Endpoint], name: &str) -> Option<SocketAddr> {
    endpoints.iter().find(|endpoint| endpoint.name == name).map(|endpoint| endpoint.address)
}

fn not_run(error: &(dyn Error + 'static)) -> ExitError {
    ExitError { status: EXIT_NOT_RUN, message: explained(error) }
}
