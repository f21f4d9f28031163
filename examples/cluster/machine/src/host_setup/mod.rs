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

use super::{Flags, Parts, Runtime, disabled, doctor, pod_network};

pub(super) use address::{moved, spared};
pub(super) use firewall::of as firewall;

/// Whether pods really run here.
pub(super) fn runs_pods(flags: &Flags) -> bool {
    host::is_root() && flags.runtime() != Runtime::Fake
}

/// Settles the node's address for this process, and makes the machine fit for pods from now on.
pub(super) async fn start(flags: &Flags, parts: &mut Parts, progress: &mut Progress) -> Result<(), Failure> {
    address::start(flags, parts, progress)?;
    if host::is_root() {
        disabled::from_host(flags).await?;
    }
    if runs_pods(flags) {
        pod_network::settle(flags, progress).await?;
        firewall::start(flags, parts, progress).await;
        paths::mount(flags, progress);
        doctor::disk_pressure(flags).into_iter().for_each(|warning| progress.say(&format!("  {warning}")));
    }
    Ok(())
}

/// What the kubelet of this machine's node is told beside its name and address.
pub(super) fn configure(config: &mut kube_node::Config, flags: &Flags) -> Result<(), Failure> {
    if runs_pods(flags) {
        config.system_log_dir = Some("/var/log".into());
        paths::configure(config);
    }
    flags.kubelet.apply_with(&flags.options.kubelet()?.document()?, config)?;
    flags.options.mark(config);
    config.node_ips = flags.node_ips();
    (config.kubelet_port, config.webhook_auth) = (flags.kubelet_port, true);
    Ok(())
}

/// Has the machine wait for the kubelet's pods when it shuts down.
pub(super) fn with_graceful_shutdown(agent: Agent, flags: &Flags) -> Agent {
    match runs_pods(flags) && systemd::is_running() {
        true => agent.with_shutdown_source(Arc::new(Logind::default())),
        false => agent,
    }
}

/// Takes back all that was changed here.
pub(super) async fn clean(flags: &Flags) -> Result<(), Failure> {
    kube_node::network::host::Fallbacks::default().apply()?;
    paths::unmount(flags)?;
    Logind::default().remove_settings()?;
    firewall::built_in().cleanup().await?;
    pod_network::clean(flags).await
}
