//! The machine around a node, which has a life of its own: its address, routes, firewall and shutdown, and the folders that add-ons expect.

mod address;
mod firewall;
mod paths;

use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{host, systemd};
use kube_node::Agent;
use kube_node::adapter::logind::Logind;

use crate::{MachineConfig, Runtime, disabled, doctor, pod_network};
use kube_cluster_compose::Supervisor;

pub(super) use address::{detected, moved, spared};
pub(super) use firewall::of as firewall;

/// Whether pods really run here.
pub(super) fn runs_pods(machine: &MachineConfig) -> bool {
    host::is_root() && machine.runtime() != Runtime::Fake
}

/// Settles the node's address for this process, and makes the machine fit for pods from now on.
pub(super) async fn start(
    machine: &MachineConfig,
    supervisor: &Supervisor,
    progress: &mut Progress,
) -> Result<(), Failure> {
    address::start(machine, supervisor, progress)?;
    if host::is_root() {
        disabled::from_host(machine).await?;
    }
    if runs_pods(machine) {
        pod_network::settle(machine, progress).await?;
        firewall::start(machine, supervisor, progress).await;
        paths::mount(machine, progress);
        doctor::disk_pressure(machine).into_iter().for_each(|warning| progress.say(&format!("  {warning}")));
    }
    Ok(())
}

/// What the kubelet of this machine's node is told beside its name and address.
pub(super) fn configure(config: &mut kube_node::Config, machine: &MachineConfig) -> Result<(), Failure> {
    if runs_pods(machine) {
        config.system_log_dir = Some("/var/log".into());
        paths::configure(config);
    }
    machine.cluster.apply_to_kubelet(&machine.roles.kubelet()?.document()?, config)?;
    machine.roles.mark(config);
    config.node_ips = machine.node_ips();
    (config.kubelet_port, config.webhook_auth) = (machine.kubelet_port(), true);
    Ok(())
}

/// Has the machine wait for the kubelet's pods when it shuts down.
pub(super) fn with_graceful_shutdown(agent: Agent, machine: &MachineConfig) -> Agent {
    match runs_pods(machine) && systemd::is_running() {
        true => agent.with_shutdown_source(Arc::new(Logind::default())),
        false => agent,
    }
}

/// Takes back all that was changed here.
pub(super) async fn clean(machine: &MachineConfig) -> Result<(), Failure> {
    kube_node::network::host::Fallbacks::default().apply()?;
    paths::unmount(machine)?;
    Logind::default().remove_settings()?;
    firewall::built_in().cleanup().await?;
    pod_network::clean(machine).await
}
