//! Converts flags to a [`MachineConfig`]. Every struct is destructured exhaustively, so an unused flag is a
//! compile error.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use jiff::SignedDuration;
use kube_cluster_compose::Failure;
use kube_cluster_machine::{ClusterSettings, MachineConfig};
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

        let mut settings = Self::default();
        settings.disable = disable;
        settings.ingress_class = ingress_class;
        settings.ingress_trusted_proxies = ingress_trusted_proxies;
        settings.cluster_domain = cluster_domain;
        settings.virtual_ip = virtual_ip;
        settings.load_balancer_range = load_balancer_range;

        // A flag that is omitted leaves its setting unset, so that its default does not override another machine's value.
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

#[expect(clippy::too_many_lines, reason = "each flag takes one line in the pattern, and one to assign it")]
fn config_without_encryption(flags: Flags) -> MachineConfig {
    let Flags {
        has_empty_config,
        data_dir,
        kubeconfig,
        node_name,
        addons_dir,
        features,
        options,
        secure_port,
        kubelet_port,
        ingress_http_port,
        ingress_https_port,
        gateway_api,
        no_demo,
        store,
        etcd,
        runtime,
        cgroup_driver,
        images,
        nodes,
        cluster_cidr,
        service_cidr,
        load_balancer_cidr,
        pod_network,
        network,
        no_firewall_rules,
        kubelet,
        authorization_mode,
        node_ip,
        static_pods,
        advertise_address,
        maintenance,
        // The callers handle these.
        encryption: _,
        log: _,
        certificates_only: _,
        clean: _,
    } = flags;

    let mut config = MachineConfig::new(data_dir);
    config.keeps_settings = has_empty_config;
    config.roles = options.into();
    config.maintenance = maintenance.into();

    let node = &mut config.node;
    node.name = node_name;
    node.runtime = runtime;
    node.ips = node_ip.unwrap_or_default();
    node.cni = network.into();
    node.images = images.into();
    node.kubelet_port = kubelet_port.given();
    node.cgroup_driver = cgroup_driver.given();
    node.no_firewall_rules = no_firewall_rules.then_some(true);

    let control_plane = &mut config.control_plane;
    control_plane.store = store;
    control_plane.etcd = etcd.into();
    control_plane.advertise_address = advertise_address;
    control_plane.secure_port = secure_port.given();
    control_plane.authorization_modes = authorization_mode.into_iter().filter_map(Defaulted::given).collect();
    control_plane.static_pods = static_pods;
    control_plane.kubeconfig = kubeconfig;
    control_plane.addons_dir = addons_dir;
    control_plane.simulated_nodes = nodes;
    control_plane.demo = !no_demo;

    config.ranges.services = service_cidr.given().unwrap_or_default();
    config.ranges.pods = cluster_cidr.given().unwrap_or_default();
    config.ranges.load_balancers = load_balancer_cidr.given();

    let cluster_flags =
        ClusterFlags { features, ingress_http_port, ingress_https_port, gateway_api, pod_network, kubelet };
    config.cluster = cluster_flags.into();
    config
}
