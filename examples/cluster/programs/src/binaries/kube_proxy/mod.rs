//! The standalone `kube-proxy` binary, which works with any Kubernetes API server.

mod config_watch;
mod conntrack;
mod flags;
mod ignored;
mod node;
mod serving;

use std::process::ExitCode;
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_netproxy::{Config, Dataplane, Nftables, Proxy, Settings, Userspace, UserspaceConfig};
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

use crate::network::client;
use crate::roles;
use flags::KubeProxyFlags;

pub use serving::HealthAndMetricsServers;

/// Runs `kube-proxy`.
pub fn main() -> ExitCode {
    let flags = match KubeProxyFlags::read() {
        Ok(flags) => flags,
        Err(error) => return crate::flags::stock_flags::report_error(&error),
    };
    roles::stock_main(flags.log_level(), |shutdown| async move {
        let settings = flags.settings()?;
        if let Some(path) = &flags.write_config_to {
            return Ok(std::fs::write(path, settings.to_yaml()?)?);
        }
        if flags.cleanup {
            return Ok(dataplane(&settings, &settings.proxy)?.cleanup().await?);
        }
        // `--init-only` has nothing to do, because startup needs no extra privileges.
        if flags.init_only { Ok(()) } else { run(&flags, settings, shutdown).await }
    })
}

fn dataplane(settings: &Settings, config: &Config) -> Result<Arc<dyn Dataplane>, Failure> {
    if settings.is_userspace() {
        return Ok(Arc::new(Userspace::new(UserspaceConfig::default())));
    }
    Ok(Arc::new(Nftables::new(config.clone())?))
}

async fn run(flags: &KubeProxyFlags, settings: Settings, shutdown: CancellationToken) -> Result<(), Failure> {
    let client = client::connect(settings.kubeconfig.as_deref(), flags.master.as_deref()).await?;
    let config = node::complete_config(&settings, &client, &shutdown).await?;
    let dataplane = dataplane(&settings, &config)?;

    let health_addresses = node::health_addresses(&config);
    let all_addresses = vec!["0.0.0.0/0".parse()?, "::/0".parse()?];
    let proxy = Proxy::new(client, dataplane, config)
        .with_excluded_networks(crate::system::host::networks_within(all_addresses))
        .with_health_checks(health_addresses, serving::health_timeout(&settings));

    let mut metrics = Registry::default();
    proxy.metrics().register(&mut metrics);
    let serving = HealthAndMetricsServers::new(&settings, proxy.status(), metrics);

    let mut status = proxy.status();
    tokio::spawn(async move {
        // The conntrack sysctls may not exist until the first rules are installed.
        if status.wait_for(|status| status.ready).await.is_ok() {
            conntrack::set_sysctls(&settings, "/proc/sys/net/netfilter".as_ref());
        }
    });

    let work = proxy.run(shutdown.clone());
    tokio::select! {
        result = work => Ok(result?),
        failed = serving.run(shutdown) => Err(failed),
        changed = config_watch::wait_for_change(flags.config.as_deref()) => Err(changed),
    }
}
