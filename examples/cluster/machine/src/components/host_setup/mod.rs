//! Sets up the host for a node and follows its changes: IP address, routes, firewall, graceful shutdown, and
//! the directories that add-ons expect.

mod address;
mod rootless_node;
mod rootless_ports;

use std::sync::Arc;

use kube_api_dial::host_network;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::systemd;
use kube_node::Kubelet;
use kube_node::adapter::logind::Logind;

use super::disabled;
use super::node::pod_network;
use crate::config::{MachineConfig, Runtime};
use crate::host::preflight::{disk, kernel, runtime};
use crate::host::privileges::{owns_nftables, runs_pods};
use crate::host::{firewall, standard_paths};

pub(crate) use address::{wait_for_address_change, watch_overlapping_networks};

/// Fixes the node IP for the lifetime of this process, prepares the host for pods, and keeps it prepared.
pub(crate) async fn start(
    machine: &MachineConfig,
    supervisor: &TaskSupervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    if runs_pods(machine) && machine.runtime() == Runtime::Embedded {
        runtime::check_host(&machine.data_dir)?;
    }
    address::start(machine, supervisor, progress)?;
    if owns_nftables(machine) {
        disabled::clean_up_host(machine).await?;
    }
    if runs_pods(machine) {
        pod_network::select_network(machine, progress).await?;
        if host_network::is_separate() {
            rootless_node::start(machine, supervisor, progress).await?;
        } else {
            firewall::start(machine, supervisor, progress).await;
            standard_paths::mount(machine, progress);
        }
        kernel::unenforced_limits().into_iter().for_each(|warning| progress.say(&format!("  {warning}")));
        disk::pressure(machine).into_iter().for_each(|warning| progress.say(&format!("  {warning}")));
    }
    Ok(())
}

/// Applies this machine's settings, other than the node name and primary IP, to the kubelet config.
pub(crate) fn configure(config: &mut kube_node::Config, machine: &MachineConfig) -> Result<(), Failure> {
    if runs_pods(machine) {
        config.system_log_dir = Some("/var/log".into());
        standard_paths::configure(config);
    }
    machine.cluster.apply_to_kubelet(&machine.roles.kubelet()?.document()?, config)?;
    if host_network::is_separate() {
        rootless_node::configure(config, machine)?;
    }
    machine.roles.apply_labels_and_taints(config);
    config.node_ips = machine.node_ips();
    config.kubelet_port = machine.kubelet_port();
    config.webhook_auth = true;
    Ok(())
}

/// Enables graceful node shutdown, so that the host waits for pods to terminate before it powers off.
pub(super) fn with_graceful_shutdown(agent: Kubelet, machine: &MachineConfig) -> Kubelet {
    match runs_pods(machine) && systemd::is_running() && !host_network::is_separate() {
        true => agent.with_shutdown_source(Arc::new(Logind::default())),
        false => agent,
    }
}

/// Reverts the changes to the host that all of its clusters share.
pub(crate) async fn clean(machine: &MachineConfig) -> Result<(), Failure> {
    kube_node::network::host::LoopbackFallbacks::default().apply()?;
    Logind::default().remove_settings()?;
    firewall::built_in().cleanup().await?;
    pod_network::clean(machine).await
}
