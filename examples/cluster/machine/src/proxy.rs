//! This machine's kube-proxy.

use std::sync::Arc;

use futures::FutureExt;
use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kube_proxy::Serving;
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_netproxy::{Config, Dataplane, HealthPorts, Nftables, Proxy, Settings, Userspace, UserspaceConfig};
use prometheus_client::registry::Registry;

use super::{Flags, Part, Parts, host_setup, settings};

pub(super) async fn start(
    flags: &Flags,
    client: Client,
    node: &str,
    parts: &mut Parts,
    progress: &mut Progress,
) -> Result<(), Failure> {
    if !flags.features.has(Part::KubeProxy) {
        return Ok(());
    }
    let (config, settings) = configured(flags, node)?;
    let (dataplane, detail): (Arc<dyn Dataplane>, _) = match host::is_root() {
        true => (Arc::new(Nftables::new(config.clone())?), "nftables"),
        false => (Arc::new(Userspace::new(UserspaceConfig::default())), "userspace"),
    };
    let ports = HealthPorts::new(flags.node_ips(), settings.sync_period * 2);
    let proxy = Proxy::new(client, dataplane, config).with_node().sparing(host_setup::spared(flags));
    let (proxy, mut metrics) = (proxy.with_health_checks(ports), Registry::default());
    proxy.metrics().register(&mut metrics);
    let (serving, mut status) = (Serving::new(&settings, proxy.status(), metrics), proxy.status());
    parts.beside("kube-proxy", serving.run(parts.shutdown.clone()).map(drop));
    parts.spawn("kube-proxy", proxy.run(parts.shutdown.clone()));
    status.wait_for(|status| status.ready).await?;
    progress.ready("kube-proxy", detail);
    Ok(())
}

fn configured(flags: &Flags, node: &str) -> Result<(Config, Settings), Failure> {
    let mut settings = Settings::from_yaml(&settings::proxy_configuration(flags))?;
    (settings.healthz_address, settings.metrics_address) = flags.options.proxy_addresses()?;
    let config = Config {
        node_name: node.into(),
        node_ips: flags.node_ips(),
        cluster_cidrs: flags.cluster_cidrs(),
        service_cidrs: flags.proxied_cidrs(),
        ..flags.options.proxy()?
    };
    Ok((config, settings))
}
