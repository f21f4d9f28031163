//! Sets up the host for a node and follows its changes: IP address, routes, firewall, graceful shutdown, and
//! the directories that add-ons expect.

mod address;
mod firewall;
mod paths;

use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{host, systemd};
use kube_node::Kubelet;
use kube_node::adapter::logind::Logind;
use rustix::thread::{CapabilitySet, capabilities};

use crate::data_dir::Neighbors;
use crate::{MachineConfig, Runtime, disabled, doctor, pod_network, rootless};
use kube_cluster_compose::TaskSupervisor;

pub(super) use address::{detect_node_ip, wait_for_address_change, watch_overlapping_networks};
pub(super) use firewall::for_machine as firewall;
pub(super) use paths::unmount as unmount_standard_paths;

/// Whether this machine runs real containers rather than simulated ones.
pub(super) fn runs_pods(machine: &MachineConfig) -> bool {
    host::is_root() && machine.runtime() != Runtime::Fake
}

/// Whether this process may program the packet filter. Root in an ordinary container may not.
pub(super) fn is_network_admin() -> bool {
    host::is_root() && capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::NET_ADMIN))
}

/// Whether the nftables tables are this machine's. All clusters of a network namespace share their names, so a
/// simulated machine leaves them to a real one.
pub(super) fn owns_nftables(machine: &MachineConfig) -> bool {
    is_network_admin() && (runs_pods(machine) || Neighbors::find(&machine.data_dir).real_cluster().is_none())
}

/// Fixes the node IP for the lifetime of this process, prepares the host for pods, and keeps it prepared.
pub(super) async fn start(
    machine: &MachineConfig,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    if runs_pods(machine) && machine.runtime() == Runtime::Embedded {
        doctor::check_host(&machine.data_dir)?;
    }
    address::start(machine, supervisor, progress)?;
    if owns_nftables(machine) {
        disabled::clean_up_host(machine).await?;
    }
    if runs_pods(machine) {
        pod_network::select_network(machine, progress).await?;
        if rootless::is_inside() {
            rootless::start(machine, supervisor, progress).await?;
        } else {
            firewall::start(machine, supervisor, progress).await;
            paths::mount(machine, progress);
        }
        doctor::unenforced_limits().into_iter().for_each(|warning| progress.say(&format!("  {warning}")));
        doctor::disk_pressure(machine).into_iter().for_each(|warning| progress.say(&format!("  {warning}")));
    }
    Ok(())
}

/// Applies this machine's settings, other than the node name and primary IP, to the kubelet config.
pub(super) fn configure(config: &mut kube_node::Config, machine: &MachineConfig) -> Result<(), Failure> {
    if runs_pods(machine) {
        config.system_log_dir = Some("/var/log".into());
        paths::configure(config);
    }
    machine.cluster.apply_to_kubelet(&machine.roles.kubelet()?.document()?, config)?;
    if rootless::is_inside() {
        rootless::configure(config, machine)?;
    }
    machine.roles.apply_labels_and_taints(config);
    config.node_ips = machine.node_ips();
    config.kubelet_port = machine.kubelet_port();
    config.webhook_auth = true;
    Ok(())
}

/// Enables graceful node shutdown, so that the host waits for pods to terminate before it powers off.
pub(super) fn with_graceful_shutdown(agent: Kubelet, machine: &MachineConfig) -> Kubelet {
    match runs_pods(machine) && systemd::is_running() && !rootless::is_inside() {
        true => agent.with_shutdown_source(Arc::new(Logind::default())),
        false => agent,
    }
}

/// Reverts the changes to the host that all of its clusters share.
pub(super) async fn clean(machine: &MachineConfig) -> Result<(), Failure> {
    kube_node::network::host::LoopbackFallbacks::default().apply()?;
    Logind::default().remove_settings()?;
    firewall::built_in().cleanup().await?;
    pod_network::clean(machine).await
}
