//! The kube-proxy that runs on this node.

use std::sync::Arc;

use futures::FutureExt;
use kube_cluster_compose::{Failure, Node, TaskSupervisor};
use kube_cluster_programs::binaries::kube_proxy::HealthAndMetricsServers;
use kube_netproxy::{Config, Dataplane, HealthPorts, Nftables, Settings, Userspace, UserspaceConfig};
use prometheus_client::registry::Registry;

use crate::components::host_setup;
use crate::components::settings::kubeadm;
use crate::config::{BuiltinComponent, MachineConfig};
use crate::host::privileges;

pub(crate) fn mode(machine: &MachineConfig) -> &'static str {
    if privileges::owns_nftables(machine) { "nftables" } else { "userspace" }
}

pub(crate) fn add(node: Node, machine: &MachineConfig, supervisor: &TaskSupervisor) -> Result<Node, Failure> {
    if !machine.cluster.has(BuiltinComponent::KubeProxy) {
        return Ok(node);
    }
    let (config, settings) = proxy_config(machine)?;
    let dataplane: Arc<dyn Dataplane> = match privileges::owns_nftables(machine) {
        true => Arc::new(Nftables::new(config.clone())?),
        false => Arc::new(Userspace::new(UserspaceConfig::default())),
    };
    let ports = HealthPorts::new(machine.node_ips(), settings.sync_period * 2);
    let spared = host_setup::watch_overlapping_networks(machine);
    let supervisor = supervisor.clone();
    Ok(node.dataplane(dataplane, config).configure_proxy(move |proxy| {
        let mut metrics = Registry::default();
        proxy.metrics().register(&mut metrics);
        let serving = HealthAndMetricsServers::new(&settings, proxy.status(), metrics);
        supervisor.spawn_until_shutdown("kube-proxy", serving.run(supervisor.shutdown()).map(drop));
        proxy.with_excluded_networks(spared).with_health_checks(ports)
    }))
}

fn proxy_config(machine: &MachineConfig) -> Result<(Config, Settings), Failure> {
    let mut settings = Settings::from_yaml(&kubeadm::proxy_configuration(machine))?;
    (settings.healthz_address, settings.metrics_address) = machine.roles.proxy_addresses()?;
    let config = Config {
        node_name: machine.node_name(),
        node_ips: machine.node_ips(),
        cluster_cidrs: machine.cluster_cidrs(),
        service_cidrs: machine.proxied_cidrs(),
        ..machine.roles.proxy()?
    };
    Ok((config, settings))
}
