//! Cluster-wide flags for built-in components, the virtual IP and the LoadBalancer address range.

use std::net::IpAddr;

use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use ipnet::IpNet;
use kube_cluster_machine::BuiltinComponent;
use kube_cluster_machine::internal::parse;

/// Flags that disable built-in components and set the cluster's virtual IPs on the LAN.
#[derive(Args, Clone, Debug)]
pub(crate) struct Features {
    /// Built-in components to disable on all machines, so that replacements can be installed.
    #[arg(long, value_delimiter = ',', value_parser = component_parser(), value_name = "COMPONENTS")]
    pub(super) disable: Vec<BuiltinComponent>,
    /// Additional IngressClasses for the built-in ingress controller to serve, such as nginx.
    #[arg(long, value_delimiter = ',', value_parser = parse::node_name, value_name = "NAMES")]
    pub(super) ingress_class: Vec<String>,
    /// CIDRs of load balancers and proxies in front of the ingress. Their X-Forwarded-* headers and PROXY
    /// protocol headers are believed.
    #[arg(long, value_delimiter = ',', value_parser = parse_network, value_name = "CIDRS")]
    pub(super) ingress_trusted_proxies: Vec<IpNet>,
    /// The DNS domain of Services and pods, which cannot change after the first start [default: cluster.local].
    #[arg(long, value_parser = parse::cluster_domain, value_name = "DOMAIN")]
    pub(super) cluster_domain: Option<String>,
    /// Virtual IP for the API server: an unused address on the machines' LAN. One ready control plane node
    /// holds it and announces it by ARP or NDP.
    #[arg(long, value_name = "IP")]
    pub(super) virtual_ip: Option<IpAddr>,
    /// Range of unused LAN addresses for Services of type LoadBalancer, instead of --load-balancer-cidr. One
    /// node holds each address and announces it by ARP or NDP.
    #[arg(long, value_parser = parse_ip_range, value_name = "FIRST-LAST|CIDR")]
    pub(super) load_balancer_range: Option<(IpAddr, IpAddr)>,
    /// Serve Services of type LoadBalancer at the nodes' own addresses, on each node where their ports are free.
    #[arg(long)]
    pub(super) load_balancer_on_nodes: bool,
    /// Run cluster DNS as pods on port 53 too, so that a CNI plugin's NetworkPolicies can allow it.
    #[arg(long)]
    pub(super) dns_pods: bool,
}

/// Parses a built-in component. The aliases are the names of the equivalent k3s components.
fn component_parser() -> impl TypedValueParser<Value = BuiltinComponent> {
    use BuiltinComponent::{
        Dns, Ingress, IngressOnWorkers, KubeProxy, LoadBalancer, LocalStorage, MetricsServer, NetworkPolicy,
    };

    let value = |name, help| PossibleValue::new(name).help(help);
    let components = [
        (
            Dns,
            value(
                "dns",
                "Cluster DNS; pods still use the tenth address of the Service CIDR as their nameserver",
            )
            .alias("coredns"),
        ),
        (Ingress, value("ingress", "The controller for Ingresses and Gateways").alias("traefik")),
        (
            IngressOnWorkers,
            value(
                "ingress-on-workers",
                "The ingress controller on worker nodes; if disabled, workers cannot read the Secrets of \
            Ingresses and Gateways",
            ),
        ),
        (
            KubeProxy,
            value("kube-proxy", "kube-proxy, which programs the packet forwarding rules for Services"),
        ),
        (
            LoadBalancer,
            value("load-balancer", "IP allocation for Services of type LoadBalancer").alias("servicelb"),
        ),
        (
            LocalStorage,
            value("local-storage", "The StorageClasses local-path and local-sized, with their provisioner"),
        ),
        (MetricsServer, value("metrics-server", "The metrics.k8s.io API")),
        (NetworkPolicy, value("network-policy", "Enforcement of NetworkPolicies")),
    ];

    PossibleValuesParser::new(components.clone().map(|(_, value)| value)).try_map(move |name| {
        let found = components.iter().find(|(_, value)| value.matches(&name, false));
        found.map(|(component, _)| *component).ok_or("expected a built-in component")
    })
}

fn parse_network(text: &str) -> Result<IpNet, &'static str> {
    text.parse()
        .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
        .map_err(|_| "expected an IP address or a CIDR")
}

fn parse_ip_range(text: &str) -> Result<(IpAddr, IpAddr), &'static str> {
    let bounds = match text.split_once('-') {
        Some((first, last)) => first.trim().parse().ok().zip(last.trim().parse().ok()),
        None => {
            text.parse::<IpNet>().ok().and_then(|range| range.hosts().next().zip(range.hosts().next_back()))
        }
    };
    bounds
        .filter(|bounds| parse::check_ip_range(*bounds).is_ok())
        .ok_or("expected a CIDR, or a first and a last address such as 192.168.1.240-192.168.1.250")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_balancer_range_requires_ordered_ends_of_same_family() {
        assert_eq!(parse_ip_range("192.0.2.240/29"), parse_ip_range("192.0.2.241-192.0.2.246"));
        assert!(
            parse_ip_range("2001:db8::10-2001:db8::20").is_ok() && parse_ip_range("192.0.2.7/32").is_ok()
        );
        for invalid in ["", "192.0.2.9-192.0.2.1", "192.0.2.1-2001:db8::1", "192.0.2.1-9"] {
            assert!(parse_ip_range(invalid).is_err(), "{invalid}");
        }
    }
}
