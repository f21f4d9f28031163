//! The kube-proxy that runs on this node.

mod host_ports;
mod yielding;

use std::sync::Arc;

use futures::FutureExt;
use kube_cluster_compose::{ComponentAssembler, Failure, Node};
use kube_cluster_programs::binaries::kube_proxy::HealthAndMetricsServers;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_netproxy::{Config, Dataplane, Nftables, Settings, Userspace, UserspaceConfig};
use prometheus_client::registry::Registry;
use serde_json::json;

use self::yielding::YieldingDataplane;
use crate::components::gateway_forwarding::GatewayForwarding;
use crate::components::host_setup;
use crate::config::cidrs;
use crate::host::local_node::LocalNode;
use crate::resolve::specs::ProxySpec;

/// Returns the name of the proxy mode that this node starts with.
pub(crate) fn mode(node: &LocalNode) -> &'static str {
    if node.owns_nftables() { "nftables" } else { "userspace" }
}

/// Adds kube-proxy to the node, with its health and metrics servers, unless it is disabled.
pub(crate) fn add(
    node: Node,
    spec: &ProxySpec,
    assembly: &ComponentAssembler,
    forwarding: &GatewayForwarding,
) -> Result<Node, Failure> {
    if !spec.is_enabled {
        return Ok(node);
    }

    let (config, settings) = proxy_config(spec).with_kind(ErrorKind::InvalidConfig)?;
    let dataplane = dataplane(&spec.node, &config)?;

    let health_addresses = spec.node.ips();
    let excluded_networks = host_setup::watch_overlapping_networks(&spec.node.ranges);
    let host_ports = if spec.serves_load_balancers { Some(host_ports::watch(spec, assembly)?) } else { None };
    let sync_handler = forwarding.sync_handler();
    let supervisor = assembly.supervisor().clone();

    Ok(node.dataplane(dataplane, config).configure_proxy(move |mut proxy| {
        let mut metrics = Registry::default();
        proxy.metrics().register(&mut metrics);

        let serving = HealthAndMetricsServers::new(&settings, proxy.status(), metrics);
        supervisor.spawn_until_shutdown("kube-proxy", serving.run(supervisor.shutdown()).map(drop));

        if let Some(host_ports) = host_ports {
            proxy = proxy.with_node_load_balancers(host_ports);
        }
        proxy
            .with_excluded_networks(excluded_networks)
            .with_health_checks(health_addresses, settings.sync_period * 2)
            .on_sync(sync_handler)
    }))
}

fn dataplane(node: &LocalNode, config: &Config) -> Result<Arc<dyn Dataplane>, Failure> {
    if !node.owns_nftables() {
        return Ok(Arc::new(Userspace::new(UserspaceConfig::default())));
    }

    let nftables = Nftables::new(config.clone())?;
    if node.runs_pods() {
        return Ok(Arc::new(nftables));
    }
    Ok(Arc::new(YieldingDataplane::new(nftables, node.data_dir.clone())))
}

fn proxy_config(spec: &ProxySpec) -> Result<(Config, Settings), Failure> {
    let mut settings = Settings::from_yaml(&shared_configuration(&spec.node))?;
    settings.healthz_address = spec.healthz_address()?;
    settings.metrics_address = spec.metrics_address;

    let config = Config {
        node_name: spec.node.name.clone(),
        node_ips: spec.node.ips(),
        cluster_cidrs: spec.node.ranges.cluster_cidrs(),
        service_cidrs: spec.node.ranges.proxied_cidrs(),
        // The host's networks are spared only within the ranges above.
        watch_service_cidrs: false,
        ..spec.rules_config()?
    };
    Ok((config, settings))
}

/// The `KubeProxyConfiguration` that all nodes share.
pub(crate) fn shared_configuration(node: &LocalNode) -> String {
    let settings = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clusterCIDR": cidrs::comma_separated(&node.ranges.cluster_cidrs()),
        "mode": mode(node),
    });

    // JSON is valid YAML, so it can serve as the fallback.
    serde_saphyr::to_string(&settings).unwrap_or_else(|_| settings.to_string())
}
