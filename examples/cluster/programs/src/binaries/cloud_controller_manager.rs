//! The `cloud-controller-manager` binary, which runs the cloud controllers against any Kubernetes API server.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Parser, ValueEnum};
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_ctrl::cloud::{CloudConfig, LocalBalancers, ServiceController};
use kube_ctrl::leader::ElectionConfig;
use kube_ctrl::{Config, ControllerManager};
use tokio_util::sync::CancellationToken;

use crate::flags::stock_defaults::StockDefaults;
use crate::network::accounts::ServiceAccountClients;
use crate::network::client;
use crate::output::logging::{LogFlags, LogSetup};
use crate::output::stdio;
use crate::roles;

/// Runs the cloud controllers. To use your own cloud provider, call `kube_ctrl::cloud::attach` instead.
#[derive(Parser)]
#[command(version)]
struct CloudControllerManagerFlags {
    /// Path to the kubeconfig file for the API server.
    #[arg(long, value_name = "FILE")]
    kubeconfig: PathBuf,
    /// The cloud provider.
    #[arg(long, value_enum, default_value = "local")]
    cloud_provider: CloudProviderKind,
    /// CIDR from which Services of type LoadBalancer get their IPs. Other machines need a route to it.
    #[arg(long, default_value = "10.112.0.0/24", value_name = "CIDR")]
    load_balancer_cidr: IpNet,
    /// Enable leader election, with the Lease kube-system/cloud-controller-manager.
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set)]
    leader_elect: bool,
    #[command(flatten)]
    log: LogFlags,
    // No default differs, but one edit should fit the command lines of all components.
    #[command(flatten)]
    _stock_defaults: StockDefaults,
}

#[derive(Clone, Copy, ValueEnum)]
enum CloudProviderKind {
    /// No cloud: load balancer addresses are served by kube-proxy.
    Local,
}

/// The entry point of `cloud-controller-manager`.
pub fn main() -> ExitCode {
    let flags = stdio::parse_or_exit::<CloudControllerManagerFlags>();
    roles::server_main(LogSetup::server(flags.log), |shutdown| run(flags, shutdown))
}

async fn run(flags: CloudControllerManagerFlags, shutdown: CancellationToken) -> Result<(), Failure> {
    let client = client::from_kubeconfig(&flags.kubeconfig).await?;
    let accounts = ServiceAccountClients::new(client.clone(), client::anonymous(&flags.kubeconfig).await?);

    // The built-in controllers run in kube-controller-manager, so only the cloud's are added here.
    let config = Config { controllers: Vec::new(), ..Config::default() };
    let manager = ControllerManager::new(client.clone(), config).acting_as(move |name| accounts.client(name));
    let manager = match flags.cloud_provider {
        CloudProviderKind::Local => manager.with_account("service-controller", move |informers| {
            let balancers = LocalBalancers::new(informers.get(), flags.load_balancer_cidr);
            ServiceController::new(informers, Arc::new(balancers), &CloudConfig::default())
        }),
    };

    let lease =
        if flags.leader_elect { Some(ElectionConfig::new("cloud-controller-manager", "")) } else { None };
    roles::lead_with(client, lease, shutdown, |token| async { Ok(manager.run(token).await?) }).await
}
