//! Sets up the host for a node and follows its changes: IP address, routes, firewall, graceful shutdown, and
//! the directories that add-ons expect.

mod address;
pub(crate) mod firewall;
mod rootless_node;
mod rootless_ports;

use std::path::Path;
use std::sync::Arc;

use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::systemd;
use kube_node::Kubelet;
use kube_node::adapter::logind::Logind;
use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::user_namespace;
use kube_shared_transport::host_network;

use super::node::pod_network;
use super::{disabled, storage};
use crate::config::RuntimeKind;
use crate::host::local_node::LocalNode;
use crate::host::preflight::{disk, kernel, runtime};
use crate::host::standard_paths;
use crate::resolve::specs::{HostSpec, KubeletSpec};
use firewall::HostFirewall;

pub(crate) use address::{wait_for_address_change, watch_overlapping_networks};

/// Prepares the host for pods, and keeps it prepared. Returns the firewall of a node that shares the host's network.
pub(crate) async fn start(
    spec: &HostSpec,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<Option<HostFirewall>, Failure> {
    let node = &spec.network.node;
    if node.runs_pods() && node.runtime == RuntimeKind::Embedded {
        runtime::check_host(&node.data_dir)?;
    }

    storage::prepare(node, progress)?;
    address::start(&spec.address, supervisor, progress)?;
    if node.owns_nftables() {
        disabled::clean_up_host(&spec.disabled).await?;
    }

    if !node.runs_pods() {
        return Ok(None);
    }

    pod_network::select_network(&spec.network, progress).await?;

    // A rootless node has its own network namespace, to which the host's firewall does not apply.
    let mut firewall = None;
    if host_network::is_separate() {
        rootless_node::start(node, &spec.ports, supervisor, progress).await?;
    } else {
        firewall = Some(firewall::start(&spec.firewall, supervisor, progress).await);
        standard_paths::mount(&node.data_dir, progress);
    }

    if let Some(warning) = kernel::unenforced_limits() {
        progress.say(&format!("  {warning}"));
    }
    if let Some(warning) = disk::pressure(&node.data_dir, &spec.cluster) {
        progress.say(&format!("  {warning}"));
    }
    Ok(firewall)
}

/// Applies this machine's settings, other than the node name and primary IP, to the kubelet config.
pub(crate) fn configure(config: &mut kube_node::Config, spec: &KubeletSpec) -> Result<(), Failure> {
    let node = &spec.node;
    if node.runs_pods() {
        config.system_log_dir = Some("/var/log".into());
        standard_paths::configure(config);
    }

    spec.cluster.apply_to_kubelet(&spec.roles.kubelet()?.document()?, config)?;
    if host_network::is_separate() {
        rootless_node::configure(config, spec)?;
    }

    spec.roles.apply_labels_and_taints(config);
    config.node_ips = node.ips();
    config.kubelet_port = spec.port;
    config.webhook_auth = true;
    Ok(())
}

/// Fails if the cgroups of pods would get no controllers. A rootless node runs without them, and warns.
pub(super) fn prepare_cgroups(node: &LocalNode, config: &kube_node::Config) -> Result<(), Failure> {
    if node.runs_pods() && !user_namespace::is_nested() {
        CgroupHierarchies::detect()?.vacate(&config.cgroup_root)?;
    }
    Ok(())
}

/// Enables graceful node shutdown, so that the host waits for pods to terminate before it powers off.
pub(super) fn with_graceful_shutdown(agent: Kubelet, node: &LocalNode) -> Kubelet {
    if node.runs_pods() && systemd::is_running() && !host_network::is_separate() {
        agent.with_shutdown_source(Arc::new(Logind::default()))
    } else {
        agent
    }
}

/// Reverts the changes to the host that all of its clusters share.
pub(crate) async fn clean(data_dir: &Path) -> Result<(), Failure> {
    // Applying an empty set removes the fallback address and routes.
    kube_node::internal::network::host::LoopbackFallbacks::default().apply()?;
    Logind::default().remove_settings()?;
    firewall::clean().await?;
    pod_network::clean(data_dir).await
}
