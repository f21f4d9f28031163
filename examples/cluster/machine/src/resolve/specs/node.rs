//! The specs of the node's components.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use kube_api::node::reverse;
use kube_cluster_compose::{Failure, Node};
use kube_cluster_programs::node_role::ImageOptions;
use kube_cluster_programs::role_arguments::{PROXY, ProxyOptions};
use kube_node::adapter::cri::CgroupDriver;
use kube_node::seam::Runtime;

use super::MetricsSpec;
use crate::config::backends::{CustomizeFnChain, OpenedRuntime};
use crate::config::{BuiltinComponent, ComponentOptions, MachineConfig, ResolvedSettings};
use crate::host::local_node::LocalNode;
use crate::host::pod_network::PodNetworkSpec;

/// The components that every machine runs.
#[derive(Clone)]
pub(crate) struct NodeSpec {
    pub(crate) kubelet: KubeletSpec,
    pub(crate) runtime: RuntimeSpec,
    pub(crate) proxy: ProxySpec,
    pub(crate) dns: DnsSpec,
    pub(crate) has_external_store: bool,
    pub(crate) customize: CustomizeFnChain<Node>,
}

impl NodeSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            kubelet: KubeletSpec::new(config, node),
            runtime: RuntimeSpec::new(config, node),
            proxy: ProxySpec::new(config, node),
            dns: DnsSpec::new(config, node),
            has_external_store: config.has_external_store(),
            customize: config.backends.node.clone(),
        }
    }

    pub(crate) fn local(&self) -> &LocalNode {
        &self.kubelet.node
    }

    pub(crate) fn network(&self) -> &PodNetworkSpec {
        &self.runtime.network
    }
}

/// The inputs of the kubelet's configuration.
#[derive(Clone)]
pub(crate) struct KubeletSpec {
    pub(crate) node: LocalNode,
    pub(crate) port: u16,
    pub(crate) has_tunnel: bool,
    pub(crate) cluster: ResolvedSettings,
    pub(crate) roles: ComponentOptions,
    pub(crate) images: ImageOptions,
}

impl KubeletSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        // The label is also set to `false`, because the kubelet removes no labels.
        let mut roles = config.roles.clone();
        if let Some(has_tunnel) = config.node.tunnel {
            roles.node_label.push(format!("{}={has_tunnel}", reverse::LABEL));
        }

        Self {
            node: node.clone(),
            port: config.kubelet_port(),
            has_tunnel: config.node.tunnel == Some(true),
            cluster: config.settings(),
            roles,
            images: config.node.images.clone(),
        }
    }
}

/// The container runtime, with the network that it attaches pods to.
#[derive(Clone)]
pub(crate) struct RuntimeSpec {
    pub(crate) network: PodNetworkSpec,
    pub(crate) images: ImageOptions,
    pub(crate) cgroup_driver: CgroupDriver,
    pub(crate) enforces_network_policies: bool,
    /// Whether pods run this executable: the static pods of the control plane, or those of cluster DNS.
    pub(crate) needs_own_image: bool,
    pub(crate) opened: Option<OpenedRuntime>,
    pub(crate) wrappers: CustomizeFnChain<Arc<dyn Runtime>>,
}

impl RuntimeSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            network: PodNetworkSpec::new(config, node),
            images: config.node.images.clone(),
            cgroup_driver: config.cgroup_driver(),
            enforces_network_policies: config.settings().has(BuiltinComponent::NetworkPolicy),
            needs_own_image: config.control_plane.static_pods || config.settings().has_dns_pods(),
            opened: config.backends.opened_runtime.clone(),
            wrappers: config.backends.runtime.clone(),
        }
    }
}

/// This node's kube-proxy.
#[derive(Clone)]
pub(crate) struct ProxySpec {
    pub(crate) node: LocalNode,
    pub(crate) is_enabled: bool,
    pub(crate) arguments: Vec<String>,
    pub(crate) metrics_address: SocketAddr,
    pub(crate) serves_load_balancers: bool,
    /// The TCP ports of the API server, the kubelet and the ingress.
    pub(crate) configured_ports: Vec<u16>,
}

impl ProxySpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        let mut configured_ports = vec![config.control_plane.secure_port(), config.kubelet_port()];
        if config.settings().has(BuiltinComponent::Ingress) {
            configured_ports
                .extend([config.settings().ingress_http_port, config.settings().ingress_https_port]);
        }
        Self {
            node: node.clone(),
            is_enabled: config.settings().has(BuiltinComponent::KubeProxy),
            arguments: config.roles.kube_proxy_arg.clone(),
            metrics_address: MetricsSpec::new(&config.roles).proxy,
            serves_load_balancers: config.settings().load_balancer_on_nodes && node.owns_nftables(),
            configured_ports,
        }
    }

    /// Returns the bind address of kube-proxy's health check. Fails if its arguments are invalid.
    pub(crate) fn healthz_address(&self) -> Result<SocketAddr, Failure> {
        let options: ProxyOptions = PROXY.read(&self.arguments)?;
        Ok(options.healthz_bind_address)
    }

    /// Returns the part of kube-proxy's configuration that its arguments set.
    pub(crate) fn rules_config(&self) -> Result<kube_netproxy::Config, Failure> {
        let options: ProxyOptions = PROXY.read(&self.arguments)?;
        let defaults = kube_netproxy::Config::default();

        Ok(kube_netproxy::Config {
            ignores_external_ips: options.ignores_external_ips()?,
            node_port_addresses: options.nodeport_addresses,
            masquerade_all: options.masquerade_all.unwrap_or(defaults.masquerade_all),
            masquerade_bit: options.iptables_masquerade_bit.unwrap_or(defaults.masquerade_bit),
            ..defaults
        })
    }
}

/// This node's cluster DNS server.
#[derive(Clone)]
pub(crate) struct DnsSpec {
    pub(crate) node: LocalNode,
    pub(crate) metrics_address: Option<SocketAddr>,
    pub(crate) is_enabled: bool,
    pub(crate) has_pods: bool,
    pub(crate) cluster_domain: String,
}

impl DnsSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        let settings = config.settings();
        Self {
            node: node.clone(),
            metrics_address: MetricsSpec::new(&config.roles).dns,
            is_enabled: settings.has(BuiltinComponent::Dns),
            has_pods: settings.has_dns_pods(),
            cluster_domain: settings.cluster_domain,
        }
    }
}

/// The simulated nodes beside the real one.
#[derive(Clone)]
pub(crate) struct SimulatedNodesSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) count: usize,
    pub(crate) cluster_domain: String,
}

impl SimulatedNodesSpec {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            count: config.control_plane.simulated_nodes,
            cluster_domain: config.settings().cluster_domain,
        }
    }
}
