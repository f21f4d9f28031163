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

/// A value of `--disable`.
struct ComponentValue {
    component: BuiltinComponent,
    name: &'static str,
    /// The name of the equivalent k3s component, which is accepted as an alias.
    k3s_name: Option<&'static str>,
    help: &'static str,
}

const COMPONENTS: &[ComponentValue] = &[
    ComponentValue {
        component: BuiltinComponent::Dns,
        name: "dns",
        k3s_name: Some("coredns"),
        help: "Cluster DNS; pods still use the tenth address of the Service CIDR as their nameserver",
    },
    ComponentValue {
        component: BuiltinComponent::Ingress,
        name: "ingress",
        k3s_name: Some("traefik"),
        help: "The controller for Ingresses and Gateways",
    },
    ComponentValue {
        component: BuiltinComponent::IngressOnWorkers,
        name: "ingress-on-workers",
        k3s_name: None,
        help: "The ingress controller on worker nodes; if disabled, workers cannot read the Secrets of \
               Ingresses and Gateways",
    },
    ComponentValue {
        component: BuiltinComponent::KubeProxy,
        name: "kube-proxy",
        k3s_name: None,
        help: "kube-proxy, which programs the packet forwarding rules for Services",
    },
    ComponentValue {
        component: BuiltinComponent::LoadBalancer,
        name: "load-balancer",
        k3s_name: Some("servicelb"),
        help: "IP allocation for Services of type LoadBalancer",
    },
    ComponentValue {
        component: BuiltinComponent::LocalStorage,
        name: "local-storage",
        k3s_name: None,
        help: "The StorageClasses local-path and local-sized, with their provisioner",
    },
    ComponentValue {
        component: BuiltinComponent::MetricsServer,
        name: "metrics-server",
        k3s_name: None,
        help: "The metrics.k8s.io API",
    },
    ComponentValue {
        component: BuiltinComponent::NetworkPolicy,
        name: "network-policy",
        k3s_name: None,
        help: "Enforcement of NetworkPolicies",
    },
];

/// Returns a parser of built-in components that also lists them in the help.
fn component_parser() -> impl TypedValueParser<Value = BuiltinComponent> {
    let values = COMPONENTS
        .iter()
        .map(|value| PossibleValue::new(value.name).help(value.help).aliases(value.k3s_name));
    PossibleValuesParser::new(values)
        .try_map(|name| find_component(&name).ok_or("expected a built-in component"))
}

fn find_component(name: &str) -> Option<BuiltinComponent> {
    let value = COMPONENTS.iter().find(|value| value.name == name || value.k3s_name == Some(name))?;
    Some(value.component)
}

/// Parses a CIDR, or an address as the network of only that address. The error is the message that clap shows.
pub(crate) fn parse_network(text: &str) -> Result<IpNet, &'static str> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(IpNet::from(address));
    }
    text.parse().map_err(|_| "expected an IP address or a CIDR")
}

/// Parses `FIRST-LAST` or a CIDR into its first and last address. The error is the message that clap shows.
fn parse_ip_range(text: &str) -> Result<(IpAddr, IpAddr), &'static str> {
    match parse_bounds(text) {
        Some(bounds) if parse::check_ip_range(bounds).is_ok() => Ok(bounds),
        _ => Err("expected a CIDR, or a first and a last address such as 192.168.1.240-192.168.1.250"),
    }
}

fn parse_bounds(text: &str) -> Option<(IpAddr, IpAddr)> {
    if let Some((first, last)) = text.split_once('-') {
        let first = first.trim().parse().ok()?;
        let last = last.trim().parse().ok()?;
        return Some((first, last));
    }

    // The hosts of an IPv4 network exclude its network and broadcast addresses.
    let network: IpNet = text.parse().ok()?;
    let first = network.hosts().next()?;
    let last = network.hosts().next_back()?;
    Some((first, last))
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
