//! Flags for node labels, taints and per-component arguments such as `--kubelet-arg`.

use std::path::PathBuf;

use clap::Args;
use kube_cluster_machine::ComponentOptions;
use kube_cluster_machine::internal::parse;
use kube_cluster_programs::binaries::kube_apiserver;
use kube_cluster_programs::role_arguments::{API_SERVER, CONTROLLER_MANAGER, KUBELET, PROXY, SCHEDULER};

/// Node labels, taints and extra arguments for each component. They apply only to this machine.
#[derive(Args, Clone, Debug)]
pub(crate) struct RoleOptions {
    /// The Kubernetes version to serve: 1.35, 1.36 or 1.37. A newer version upgrades an existing cluster
    /// irreversibly [default: the cluster's, or 1.37 for a new one].
    #[arg(long, value_parser = |text: &str| kube_apiserver::emulated_version(text).map(|level| level.to_string()), value_name = "VERSION")]
    emulated_version: Option<String>,
    /// Maximum size of the objects in this machine's store, such as 16Gi. Use the same value on all
    /// control plane nodes [default: a tenth of the memory, at most 8Gi].
    #[arg(long, alias = "quota-backend-bytes", value_parser = parse::store_quota, value_name = "SIZE")]
    store_quota: Option<u64>,
    /// Directory for this node's new local volumes. Existing ones stay where they are, and keep working [default:
    /// DATA_DIR/volumes].
    #[arg(long, value_name = "DIR")]
    local_storage_path: Option<PathBuf>,
    /// Address for the metrics of the scheduler, controller manager, etcd, kube-proxy and DNS, such as 0.0.0.0
    /// for Prometheus. The last three have no authentication [default: loopback].
    #[arg(long, value_name = "IP")]
    metrics_bind_address: Option<std::net::IpAddr>,
    /// Labels of this node, set at every start.
    #[arg(long, value_delimiter = ',', value_parser = parse::label, value_name = "KEY=VALUE")]
    node_label: Vec<String>,
    /// Taints that this node is registered with.
    #[arg(long, value_delimiter = ',', value_parser = parse::taint, value_name = "KEY[=VALUE]:EFFECT")]
    node_taint: Vec<String>,
    /// The address at which other networks reach this node, such as that of a NAT that forwards to it; two addresses for
    /// dual-stack. It becomes the Node's ExternalIP and a WireGuard endpoint.
    #[arg(long, value_delimiter = ',', value_name = "IP[,IP]")]
    node_external_ip: Vec<String>,
    /// Extra flag for kube-apiserver, such as oidc-issuer-url, audit-policy-file, feature-gates or
    /// enable-admission-plugins. Repeatable.
    #[arg(long, value_parser = |text: &str| API_SERVER.argument(text), value_name = "NAME=VALUE")]
    kube_apiserver_arg: Vec<String>,
    /// Extra flag for kube-controller-manager, such as controllers or node-monitor-grace-period. Repeatable.
    #[arg(long, value_parser = |text: &str| CONTROLLER_MANAGER.argument(text), value_name = "NAME=VALUE")]
    kube_controller_manager_arg: Vec<String>,
    /// Extra flag for kube-scheduler, such as config or feature-gates. Repeatable.
    #[arg(long, value_parser = |text: &str| SCHEDULER.argument(text), value_name = "NAME=VALUE")]
    kube_scheduler_arg: Vec<String>,
    /// Extra flag for the kubelet, such as max-pods, or config for a KubeletConfiguration file. Repeatable.
    #[arg(long, value_parser = |text: &str| KUBELET.argument(text), value_name = "NAME=VALUE")]
    kubelet_arg: Vec<String>,
    /// Extra flag for kube-proxy, such as nodeport-addresses or metrics-bind-address. Repeatable.
    #[arg(long, value_parser = |text: &str| PROXY.argument(text), value_name = "NAME=VALUE")]
    kube_proxy_arg: Vec<String>,
}

impl From<RoleOptions> for ComponentOptions {
    fn from(flags: RoleOptions) -> Self {
        let RoleOptions {
            emulated_version,
            store_quota,
            local_storage_path,
            node_label,
            node_taint,
            node_external_ip,
            kube_apiserver_arg,
            kube_controller_manager_arg,
            kube_scheduler_arg,
            kubelet_arg,
            kube_proxy_arg,
            metrics_bind_address,
        } = flags;

        let mut options = Self::default();
        options.emulated_version = emulated_version;
        options.store_quota = store_quota;
        options.local_storage_path = local_storage_path;
        options.metrics_bind_address = metrics_bind_address;

        options.node_label = node_label;
        options.node_taint = node_taint;
        options.node_external_ip = node_external_ip;

        options.kube_apiserver_arg = kube_apiserver_arg;
        options.kube_controller_manager_arg = kube_controller_manager_arg;
        options.kube_scheduler_arg = kube_scheduler_arg;
        options.kubelet_arg = kubelet_arg;
        options.kube_proxy_arg = kube_proxy_arg;
        options
    }
}
