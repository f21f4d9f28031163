//! The flags of the `cluster` binary, and their conversion to a [`MachineConfig`](kube_cluster_machine::MachineConfig).

mod convert;
pub(super) mod families;
mod features;
mod kubelet;
mod maintenance;
pub(super) mod paths;
mod roles;

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Parser;
use ipnet::IpNet;
use kube_api::auth::AuthorizationMode;
use kube_cluster_machine::internal::parse;
use kube_cluster_machine::{RuntimeChoice, StoreChoice};
use kube_cluster_programs::defaulted::{Defaulted, DefaultedParser};
use kube_cluster_programs::encryption::EncryptionFlags;
use kube_cluster_programs::etcd_flags::EtcdFlags;
use kube_cluster_programs::host;
use kube_cluster_programs::logging::LogFlags;
use kube_cluster_programs::node_role::{CniFlags, ImageFlags};
use kube_node::adapter::cri::CgroupDriver;
use kube_node::internal::network::mesh::Mode;

pub(super) use convert::ClusterFlags;
use families::PerFamily;
use features::Features;
pub(super) use features::parse_network;
use kubelet::KubeletFlags;
pub(super) use maintenance::{BackupFlags, MaintenanceFlags};
pub(super) use roles::RoleOptions;

/// The hidden flag that stands for a config file without any text.
pub(super) const EMPTY_CONFIG_FLAG: &str = "config-is-empty";

/// Run a complete Kubernetes cluster in one process.
///
/// It runs real containers, rootless for an ordinary user, and programs the kernel's packet filter. Ctrl-C stops the
/// process and leaves the containers running; a restart with the same --data-dir adopts them.
#[derive(Parser, Clone, Debug)]
#[command(name = "cluster", version)]
pub(super) struct Flags {
    /// Stands for a config file without any text.
    #[arg(id = EMPTY_CONFIG_FLAG, long = EMPTY_CONFIG_FLAG, hide = true)]
    pub(super) has_empty_config: bool,
    /// Directory for all state: certificates, store, images, containers.
    #[arg(long, default_value_os_t = host::default_data_dir(), value_parser = host::absolute, value_name = "DIR")]
    pub(super) data_dir: PathBuf,
    /// The kubeconfig to merge the admin credentials into, as the current context [default: DATA_DIR/admin.kubeconfig].
    #[arg(long, value_name = "FILE")]
    pub(super) kubeconfig: Option<PathBuf>,
    /// This node's name, which cannot change after the first start [default: the host name].
    #[arg(long, value_parser = parse::node_name, value_name = "NAME")]
    pub(super) node_name: Option<String>,
    /// Directory of manifests to apply to the cluster and keep in sync [default: DATA_DIR/addons].
    #[arg(long, value_parser = host::absolute, value_name = "DIR")]
    pub(super) addons_dir: Option<PathBuf>,
    /// Flags that disable built-in components and set virtual IPs on the LAN.
    #[command(flatten)]
    pub(super) features: Features,
    /// Node labels, taints and extra arguments for each component.
    #[command(flatten)]
    pub(super) options: RoleOptions,
    /// TCP port of the API server, on all addresses.
    #[arg(long, default_value = "6443", value_parser = DefaultedParser(clap::value_parser!(u16)), value_name = "PORT")]
    pub(super) secure_port: Defaulted<u16>,
    /// TCP port of the kubelet (logs, exec), on all addresses.
    #[arg(long, default_value = "10250", value_parser = DefaultedParser(clap::value_parser!(u16)), value_name = "PORT")]
    pub(super) kubelet_port: Defaulted<u16>,
    /// TCP port for Ingress HTTP traffic, on all addresses; 0 disables it.
    #[arg(long, default_value = "80", value_parser = DefaultedParser(clap::value_parser!(u16)), value_name = "PORT")]
    pub(super) ingress_http_port: Defaulted<u16>,
    /// TCP port for Ingress HTTPS traffic, on all addresses; 0 disables it.
    #[arg(long, default_value = "443", value_parser = DefaultedParser(clap::value_parser!(u16)), value_name = "PORT")]
    pub(super) ingress_https_port: Defaulted<u16>,
    /// Install the Gateway API CRDs, if they are missing, and a GatewayClass named `cluster`. Gateways are
    /// served at the addresses of Ingresses, and at load balancer addresses of their own.
    #[arg(long)]
    pub(super) gateway_api: bool,
    /// Do not deploy the demo application at the first start. A service or an unattended install never gets one.
    #[arg(long)]
    pub(super) no_demo: bool,
    /// The storage backend: memory, embedded, rocksdb, or etcd=URL[,URL...].
    #[arg(long, default_value = "embedded", value_name = "STORE")]
    pub(super) store: StoreChoice,
    /// Client options for an external etcd.
    #[command(flatten)]
    pub(super) etcd: EtcdFlags,
    /// The container runtime: embedded, rootless, cri=SOCKET, fake (simulated containers), or auto (fake if this host cannot run real ones) [default: as at the last start; at the first, embedded as root, otherwise rootless].
    #[arg(long, value_parser = paths::parse_runtime, value_name = "RUNTIME")]
    pub(super) runtime: Option<RuntimeChoice>,
    /// The cgroup driver, for a CRI runtime that does not report it, such as containerd before 2.0: cgroupfs or systemd.
    #[arg(long, default_value = "cgroupfs", value_parser = DefaultedParser(str::parse::<CgroupDriver>), value_name = "DRIVER")]
    pub(super) cgroup_driver: Defaulted<CgroupDriver>,
    /// Image registry options and credentials.
    #[command(flatten)]
    pub(super) images: ImageFlags,
    /// Number of simulated nodes in addition to the real one.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub(super) nodes: usize,
    /// The pod CIDR; for dual-stack, one per IP family, the primary first. Each node gets a /24 or /64. The
    /// first start replaces a default CIDR that overlaps a host network; later starts reuse the saved CIDRs.
    #[arg(long, default_value = "10.244.0.0/16", value_parser = DefaultedParser(families::parse::<IpNet>), value_name = "CIDR[,CIDR]")]
    pub(super) cluster_cidr: Defaulted<PerFamily<IpNet>>,
    /// The Service CIDR; for dual-stack, one per IP family, matching --cluster-cidr.
    #[arg(long, default_value = "10.96.0.0/12", value_parser = DefaultedParser(families::parse::<IpNet>), value_name = "CIDR[,CIDR]")]
    pub(super) service_cidr: Defaulted<PerFamily<IpNet>>,
    /// The CIDR for Services of type LoadBalancer. Its addresses are reachable on the cluster's machines, and from hosts with a
    /// route to one of them. If IPv6 is the primary family, the default is fd00:10:112::/112.
    #[arg(long, default_value = "10.112.0.0/24", value_parser = DefaultedParser(str::parse::<IpNet>), value_name = "CIDR")]
    pub(super) load_balancer_cidr: Defaulted<IpNet>,
    /// How to reach pods on other nodes: auto (direct routes where they work, otherwise VXLAN), direct, vxlan, wireguard
    /// (encrypted), or none if routing is managed externally.
    #[arg(long, default_value = "auto", value_parser = DefaultedParser(str::parse::<Mode>), value_name = "MODE")]
    pub(super) pod_network: Defaulted<Mode>,
    /// Options for using CNI plugins instead of the built-in pod network.
    #[command(flatten)]
    pub(super) network: CniFlags,
    /// Do not add firewall rules for pod interfaces to Docker, ufw or firewalld; print the commands instead.
    #[arg(long)]
    pub(super) no_firewall_rules: bool,
    /// Kubelet settings that apply to all nodes.
    #[command(flatten)]
    pub(super) kubelet: KubeletFlags,
    /// Authorizers, in order: Node, RBAC, AlwaysAllow, AlwaysDeny.
    #[arg(long, default_value = "Node,RBAC", value_delimiter = ',', value_parser = DefaultedParser(str::parse::<AuthorizationMode>), value_name = "MODES")]
    pub(super) authorization_mode: Vec<Defaulted<AuthorizationMode>>,
    /// Flags for encryption at rest.
    #[command(flatten)]
    pub(super) encryption: EncryptionFlags,
    /// The node's IP address, reachable from other machines; two addresses for dual-stack [default: the
    /// source address of the default route, updated when it changes].
    #[arg(long, value_parser = families::parse::<IpAddr>, value_name = "IP[,IP]")]
    pub(super) node_ip: Option<PerFamily<IpAddr>>,
    /// Run etcd, kube-apiserver, kube-controller-manager and kube-scheduler as static pods from DATA_DIR/manifests, instead of in
    /// this process.
    #[arg(long, conflicts_with_all = ["store", "nodes"])]
    pub(super) static_pods: bool,
    /// IP address that the API server advertises to joining machines and includes in its certificate
    /// [default: --node-ip]. Generated kubeconfigs use it if it is set, and loopback otherwise.
    #[arg(long, value_name = "IP")]
    pub(super) advertise_address: Option<IpAddr>,
    /// Flags for certificates and backups.
    #[command(flatten)]
    pub(super) maintenance: MaintenanceFlags,
    /// The log's level and format.
    #[command(flatten)]
    pub(super) log: LogFlags,
    /// Only write the certificates and kubeconfigs needed to run the components as separate processes, then exit.
    #[arg(long)]
    pub(super) certificates_only: bool,
    /// Only stop and remove the pods of earlier runs with this --data-dir and undo the changes to the host, then exit. The state
    /// is kept.
    #[arg(long)]
    pub(super) clean: bool,
}

#[cfg(test)]
impl Flags {
    fn config(self) -> kube_cluster_machine::MachineConfig {
        self.try_into().unwrap()
    }
}

#[cfg(test)]
mod tests {
    use kube_cluster_machine::MachineConfig;

    use super::*;

    #[test]
    fn store_and_runtime_flag_values_parse() {
        assert_eq!("memory".parse(), Ok(StoreChoice::Memory));
        assert_eq!(
            "etcd=http://a:1,http://b:2".parse(),
            Ok(StoreChoice::Etcd(vec!["http://a:1".into(), "http://b:2".into()]))
        );
        assert_eq!("cri=unix:///run/c.sock".parse(), Ok(RuntimeChoice::Cri("/run/c.sock".into())));
        for runtime in [
            RuntimeChoice::Auto,
            RuntimeChoice::Rootless,
            RuntimeChoice::Embedded,
            RuntimeChoice::Cri("/run/c.sock".into()),
            RuntimeChoice::Fake,
        ] {
            assert_eq!(runtime.to_string().parse(), Ok(runtime));
        }
        for invalid in ["", "etcd", "etcd=", "sqlite", "memory=1"] {
            assert!(invalid.parse::<StoreChoice>().is_err(), "{invalid}");
        }
        for invalid in ["docker", "cri", "cri=", "fake=1"] {
            assert!(invalid.parse::<RuntimeChoice>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn kubeconfig_server_is_loopback_unless_advertise_address_is_set() {
        let server =
            |input: &str| Flags::try_parse_from(input.split(' ')).unwrap().config().kubeconfigs_server();
        assert_eq!(server("cluster --node-ip 192.0.2.1"), "https://127.0.0.1:6443");
        assert_eq!(server("cluster --advertise-address 192.0.2.1"), "https://192.0.2.1:6443");
    }

    #[test]
    fn flag_defaults_match_machine_config_defaults() {
        let config = MachineConfig::try_from(Flags::parse_from(["cluster"])).unwrap();
        assert_eq!(format!("{config:?}"), format!("{:?}", MachineConfig::new(host::default_data_dir())));
    }

    #[test]
    fn cluster_wide_flags_are_the_cluster_settings() {
        let settings = serde_json::json!(Flags::parse_from(["cluster"]).config().cluster);
        let mut flags = ClusterFlags::names();
        let mut names = Vec::from_iter(settings.as_object().unwrap().keys().cloned());

        flags.sort();
        names.sort();
        assert_eq!(flags, names);
    }

    #[test]
    fn flag_given_with_its_default_value_is_set() {
        use clap::CommandFactory;
        let unset = format!("{:?}", Flags::parse_from(["cluster"]).config());
        let remembered = "secure-port authorization-mode kubelet-port cgroup-driver etcd-compaction-interval \
            service-cidr cluster-cidr load-balancer-cidr ingress-http-port ingress-https-port pod-network \
            eviction-hard image-gc-high-threshold shutdown-grace-period";

        for name in remembered.split(' ') {
            let command = Flags::command();
            let arg = command.get_arguments().find(|arg| arg.get_long() == Some(name)).unwrap();
            let flag = format!("--{name}={}", arg.get_default_values()[0].display());

            let config = Flags::parse_from(["cluster", &flag]).config();
            assert_ne!(format!("{config:?}"), unset, "{flag}");
        }
    }

    #[test]
    fn invalid_maintenance_flags_are_rejected() {
        for invalid in
            ["--tls-san=https://a", "--tls-san=a:6443", "--backup-interval=-1h", "--backup-recipient=age1"]
        {
            assert!(Flags::try_parse_from(["cluster", invalid]).is_err(), "{invalid}");
        }
        let config =
            Flags::parse_from(["cluster", "--tls-san=API.example.test,2001:db8::1,*.k.test"]).config();
        assert_eq!(config.maintenance.tls_san, ["api.example.test", "2001:db8::1", "*.k.test"]);
    }

    #[test]
    fn flag_definitions_pass_clap_debug_assert() {
        use clap::CommandFactory;
        Flags::command().debug_assert();
    }

    #[test]
    fn cgroup_driver_accepts_only_cgroupfs_or_systemd() {
        let driver =
            |input: &str| Flags::try_parse_from(input.split(' ')).map(|flags| flags.cgroup_driver.given());
        assert_eq!(driver("cluster").expect("a default"), None);
        assert_eq!(driver("cluster --cgroup-driver systemd").expect("a flag"), Some(CgroupDriver::Systemd));
        assert!(driver("cluster --cgroup-driver docker").is_err());
    }

    #[test]
    fn relative_data_dir_resolves_against_working_directory() {
        let parse_data_dir =
            |input: &str| Flags::try_parse_from(["cluster", "--data-dir", input]).map(|flags| flags.data_dir);
        let cwd = std::env::current_dir().expect("a folder");
        assert_eq!(parse_data_dir("data").expect("a flag"), cwd.join("data"));
        assert_eq!(parse_data_dir("/data").expect("a flag"), PathBuf::from("/data"));
        assert!(parse_data_dir("").is_err());
    }
}
