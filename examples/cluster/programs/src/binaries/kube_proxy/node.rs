//! Completes kube-proxy's configuration from its Node object.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client};
use kube_cluster_compose::Failure;
use kube_netproxy::{Config, Settings};
use tokio_util::sync::CancellationToken;

use crate::system::host;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the proxy config with the node IPs and pod CIDRs from the Node. Waits for the Node if a setting
/// depends on it.
pub(crate) async fn complete_config(
    settings: &Settings,
    client: &Client,
    shutdown: &CancellationToken,
) -> Result<Config, Failure> {
    let node_name = settings.hostname_override.clone().unwrap_or_else(host::host_name);
    let needs_node = settings.needs_node();
    let nodes = Api::<Node>::all(client.clone());
    let mut outage = kube_shared_base::Outage::default();
    let node = loop {
        match nodes.get_opt(&node_name).await {
            Ok(node) if node.is_some() || !needs_node => break node,
            Err(error) if !needs_node => {
                tracing::warn!(%error, "failed to get the Node, so kube-proxy starts without its addresses");
                break None;
            }
            Ok(_) => outage.unreachable("get the Node", &"it does not exist"),
            Err(error) => outage.unreachable("get the Node", &error),
        }

        tokio::select! {
            () = shutdown.cancelled() => return Err("interrupted while waiting for the Node".into()),
            () = tokio::time::sleep(RETRY_INTERVAL) => {}
        }
    };

    Ok(Config { node_name, ..settings.config_for(&node.unwrap_or_default()) })
}

/// Returns the known node addresses that serve NodePorts, for binding health check ports.
pub(crate) fn health_addresses(config: &Config) -> Vec<IpAddr> {
    if config.node_port_addresses.is_empty() {
        // The IPv6 wildcard address covers both IP families.
        let has_ipv6 = config.node_ips.iter().any(IpAddr::is_ipv6);
        return vec![if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }];
    }

    let ranges = &config.node_port_addresses;
    config.node_ips.iter().copied().filter(|ip| ranges.iter().any(|range| range.contains(ip))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_check_address_matches_node_ip_family() {
        for (ip, expected) in [("192.0.2.1", "[0.0.0.0]"), ("fd00::1", "[::]")] {
            let config = Config { node_ips: vec![ip.parse().unwrap()], ..Config::default() };
            assert_eq!(format!("{:?}", health_addresses(&config)), expected);
        }
    }
}
