//! The specs of the built-in cluster services.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;

use crate::config::{BuiltinComponent, MachineConfig, StoreChoice};
use crate::host::local_node::LocalNode;

/// The addon manager's directories.
#[derive(Clone)]
pub(crate) struct AddonsSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) configured_dir: Option<PathBuf>,
}

impl AddonsSpec {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        Self { data_dir: config.data_dir.clone(), configured_dir: config.control_plane.addons_dir.clone() }
    }
}

/// Encryption of Secrets at rest.
#[derive(Clone)]
pub(crate) struct EncryptionSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) node_name: String,
    /// Whether the cluster manages the keys itself.
    pub(crate) is_managed: bool,
    /// The user's own EncryptionConfiguration.
    pub(crate) configured_file: Option<PathBuf>,
    pub(crate) has_external_store: bool,
}

impl EncryptionSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            node_name: node.name.clone(),
            is_managed: Self::is_managed(config),
            configured_file: config.roles.encryption_file().map(PathBuf::from),
            has_external_store: config.has_external_store(),
        }
    }

    pub(super) fn is_managed(config: &MachineConfig) -> bool {
        !config.roles.has_encryption() && config.control_plane.store != StoreChoice::Memory
    }
}

/// This node's ingress controller.
#[derive(Clone)]
pub(crate) struct IngressSpec {
    pub(crate) node: LocalNode,
    pub(crate) is_enabled: bool,
    pub(crate) runs_on_workers: bool,
    pub(crate) http_port: u16,
    pub(crate) https_port: u16,
    pub(crate) classes: Vec<String>,
    pub(crate) trusted_proxies: Vec<IpNet>,
    pub(crate) gateway_api: bool,
    pub(crate) has_proxy: bool,
    pub(crate) load_balancers: LoadBalancerSpec,
    pub(crate) cluster_domain: String,
}

impl IngressSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        let settings = config.settings();
        Self {
            node: node.clone(),
            is_enabled: settings.has(BuiltinComponent::Ingress),
            runs_on_workers: settings.has(BuiltinComponent::IngressOnWorkers),
            has_proxy: settings.has(BuiltinComponent::KubeProxy),
            http_port: settings.ingress_http_port,
            https_port: settings.ingress_https_port,
            classes: settings.ingress_class,
            trusted_proxies: settings.ingress_trusted_proxies,
            gateway_api: settings.gateway_api,
            load_balancers: LoadBalancerSpec::new(config),
            cluster_domain: settings.cluster_domain,
        }
    }
}

/// The addresses of Services of type LoadBalancer.
#[derive(Clone, Copy)]
pub(crate) struct LoadBalancerSpec {
    pub(crate) is_enabled: bool,
    pub(crate) cidr: IpNet,
    /// The first and last address of a LAN range, which takes the place of `cidr`.
    pub(crate) range: Option<(IpAddr, IpAddr)>,
    pub(crate) on_nodes: bool,
}

impl LoadBalancerSpec {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        Self {
            is_enabled: config.settings().has(BuiltinComponent::LoadBalancer),
            cidr: config.cidrs().load_balancers,
            range: config.settings().load_balancer_range,
            on_nodes: config.settings().load_balancer_on_nodes,
        }
    }

    pub(crate) fn is_in_range(&self, address: IpAddr) -> bool {
        self.range.is_some_and(|(first, last)| (first..=last).contains(&address))
    }
}

/// The addresses that this machine may announce on the LAN.
#[derive(Clone)]
pub(crate) struct VirtualIpSpec {
    pub(crate) node: LocalNode,
    pub(crate) api_server_ip: Option<IpAddr>,
    pub(crate) api_server_port: u16,
    pub(crate) has_proxy: bool,
    pub(crate) load_balancers: LoadBalancerSpec,
}

impl VirtualIpSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            node: node.clone(),
            api_server_ip: config.settings().virtual_ip,
            api_server_port: config.control_plane.secure_port(),
            has_proxy: config.settings().has(BuiltinComponent::KubeProxy),
            load_balancers: LoadBalancerSpec::new(config),
        }
    }
}

/// This machine's local volume provisioners.
#[derive(Clone)]
pub(crate) struct StorageSpec {
    pub(crate) node: LocalNode,
    pub(crate) is_enabled: bool,
    pub(crate) serves_rancher_classes: bool,
    pub(crate) simulated_nodes: usize,
}

impl StorageSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            node: node.clone(),
            is_enabled: config.settings().has(BuiltinComponent::LocalStorage),
            serves_rancher_classes: config.serves_rancher_classes,
            simulated_nodes: config.control_plane.simulated_nodes,
        }
    }
}

/// The disabled components, whose rules and objects are removed.
#[derive(Clone)]
pub(crate) struct DisabledSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) components: Vec<BuiltinComponent>,
    pub(crate) load_balancers: LoadBalancerSpec,
}

impl DisabledSpec {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            components: config.settings().disable,
            load_balancers: LoadBalancerSpec::new(config),
        }
    }
}
