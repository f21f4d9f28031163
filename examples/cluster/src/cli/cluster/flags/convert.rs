//! Converts flags to a [`MachineConfig`]. Every struct is destructured exhaustively, so an unused flag is a
//! compile error.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use jiff::SignedDuration;
use kube_cluster_compose::Failure;
use kube_cluster_machine::{ClusterCidrs, ClusterSettings, ControlPlaneConfig, MachineConfig, NodeConfig};
use kube_cluster_programs::defaulted::{Defaulted, DefaultedParser};
use kube_cluster_programs::role_arguments::API_SERVER;
use kube_node::EvictionHard;
use kube_node::internal::network::mesh::Mode;

use super::{Features, Flags, KubeletFlags};

/// The flags of `cluster join` that change cluster-wide settings.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Cluster-wide settings, for control plane nodes (not remembered)")]
pub(crate) struct ClusterFlags {
    #[command(flatten)]
    features: Features,
    /// TCP port for Ingress HTTP traffic; 0 disables it.
    #[arg(long, default_value = "80", value_parser = DefaultedParser(clap::value_parser!(u16)), value_name = "PORT")]
    ingress_http_port: Defaulted<u16>,
    /// TCP port for Ingress HTTPS traffic; 0 disables it.
    #[arg(long, default_value = "443", value_parser = DefaultedParser(clap::value_parser!(u16)), value_name = "PORT")]
    ingress_https_port: Defaulted<u16>,
    /// Install the Gateway API CRDs, if they are missing, and a GatewayClass named `cluster`.
    #[arg(long)]
    gateway_api: bool,
    /// How to reach pods on other nodes: auto, direct, vxlan, wireguard or none.
    #[arg(long, default_value = "auto", value_parser = DefaultedParser(str::parse::<Mode>), value_name = "MODE")]
    pod_network: Defaulted<Mode>,
    #[command(flatten)]
    kubelet: KubeletFlags,
}

impl ClusterFlags {
    /// Returns the names of the flags.
    pub(crate) fn names() -> Vec<String> {
        let command = Self::augment_args(clap::Command::new("cluster"));
        command.get_arguments().filter_map(|arg| Some(arg.get_long()?.to_owned())).collect()
    }
}

impl From<ClusterFlags> for ClusterSettings {
    fn from(flags: ClusterFlags) -> Self {
        let ClusterFlags {
            features,
            ingress_http_port,
            ingress_https_port,
            gateway_api,
            pod_network,
            kubelet,
        } = flags;
        let Features {
            disable,
            ingress_class,
            ingress_trusted_proxies,
            cluster_domain,
            virtual_ip,
            load_balancer_range,
            load_balancer_on_nodes,
            dns_pods,
        } = features;
        let KubeletFlags { eviction_hard, image_gc_high_threshold, shutdown_grace_period, system_reserved } =
            kubelet;

        let mut settings = assign!(Self::default();
            disable, ingress_class, ingress_trusted_proxies, cluster_domain, virtual_ip, load_balancer_range);
        settings.ingress_http_port = ingress_http_port.given();
        settings.ingress_https_port = ingress_https_port.given();
        settings.pod_network = pod_network.given();
        settings.gateway_api = gateway_api.then_some(true);
        settings.load_balancer_on_nodes = load_balancer_on_nodes.then_some(true);
        settings.dns_pods = dns_pods.then_some(true);

        settings.eviction_hard = eviction_hard.given().as_ref().map(thresholds_by_signal);
        settings.image_gc_high_threshold = image_gc_high_threshold.given();
        settings.shutdown_grace_period = shutdown_grace_period.given().map(whole_seconds);
        if !system_reserved.is_empty() {
            settings.system_reserved = Some(system_reserved.into_iter().collect());
        }
        settings
    }
}

fn thresholds_by_signal(thresholds: &EvictionHard) -> BTreeMap<String, String> {
    thresholds.by_signal().into_iter().map(|(signal, value)| (signal.to_owned(), value)).collect()
}

fn whole_seconds(duration: Duration) -> SignedDuration {
    SignedDuration::from_secs(duration.as_secs().try_into().unwrap_or(i64::MAX))
}

impl TryFrom<Flags> for MachineConfig {
    type Error = Failure;

    /// Converts the encryption flags to kube-apiserver arguments, so that they also apply to static pods.
    fn try_from(flags: Flags) -> Result<Self, Failure> {
        let arguments = flags
            .encryption
            .arguments()
            .map(|text| API_SERVER.argument(&text))
            .collect::<Result<Vec<_>, _>>()?;
        let mut config = config_without_encryption(flags);
        config.roles.kube_apiserver_arg.extend(arguments);
        Ok(config)
    }
}

#[rustfmt::skip]
fn config_without_encryption(flags: Flags) -> MachineConfig {
    let Flags {
        data_dir, options, maintenance, has_empty_config: keeps_settings, encryption: _, certificates_only: _, clean: _, log: _,
        node_name: name, node_ip, network, kubelet_port, runtime, cgroup_driver, images, no_firewall_rules,
        store, etcd, secure_port, advertise_address, authorization_mode, static_pods, kubeconfig,
        addons_dir, nodes: simulated_nodes, no_demo,
        service_cidr, cluster_cidr, load_balancer_cidr,
        features, ingress_http_port, ingress_https_port, gateway_api, pod_network, kubelet,
    } = flags;

    let mut node = assign!(NodeConfig::default(); name, runtime);
    node.ips = node_ip.unwrap_or_default();
    node.cni = network.into();
    node.images = images.into();
    node.kubelet_port = kubelet_port.given();
    node.cgroup_driver = cgroup_driver.given();
    node.no_firewall_rules = no_firewall_rules.then_some(true);

    let mut control_plane = assign!(ControlPlaneConfig::default();
        store, advertise_address, static_pods, kubeconfig, addons_dir, simulated_nodes);
    control_plane.etcd = etcd.into();
    control_plane.secure_port = secure_port.given();
    control_plane.authorization_modes = authorization_mode.into_iter().filter_map(Defaulted::given).collect();
    control_plane.demo = !no_demo;

    let mut ranges = ClusterCidrs::default();
    ranges.services = service_cidr.given().unwrap_or_default();
    ranges.pods = cluster_cidr.given().unwrap_or_default();
    ranges.load_balancers = load_balancer_cidr.given();

    let cluster = ClusterFlags { features, ingress_http_port, ingress_https_port, gateway_api, pod_network, kubelet }.into();
    let roles = options.into();
    let maintenance = maintenance.into();
    assign!(MachineConfig::new(data_dir); node, control_plane, roles, ranges, cluster, keeps_settings, maintenance)
}
