//! Chooses the runtime at startup, if the configuration leaves that open.

use std::convert::Infallible;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use kube_shared_transport::host_network::is_separate as is_inside;

use super::entry;
use super::holder::Holder;
use crate::config::{MachineConfig, RuntimeChoice, StoreChoice};
use crate::host::preflight::runtime;
use crate::state::last_runtime::LastRuntime;

/// Returns the value of `--runtime` that has the configured effect.
pub(crate) fn runtime_name(machine: &MachineConfig) -> String {
    // A custom runtime takes the place of whichever one is configured.
    if machine.backends.has_runtime() {
        return "custom".to_owned();
    }

    match &machine.node.runtime {
        Some(runtime) => runtime.to_string(),
        None if host::is_root() => RuntimeChoice::Embedded.to_string(),
        None => RuntimeChoice::Rootless.to_string(),
    }
}

/// Whether startup would try to enter the namespaces of a rootless node.
pub(crate) fn is_requested(machine: &MachineConfig) -> bool {
    !host::is_root() && machine.node.concrete_runtime().is_none() && !machine.backends.has_runtime()
}

/// Re-executes the process in the namespaces of a rootless node, or returns the runtime to fall back to, if the
/// configuration asks for it. The caller holds the data directory's lock.
pub(crate) async fn select_runtime(
    machine: &MachineConfig,
    progress: &Progress,
) -> Result<Option<RuntimeChoice>, Failure> {
    if is_inside() {
        return Ok(None);
    }

    let has_holder = Holder::find(&machine.data_dir)?.is_some();
    if has_holder && !is_requested(machine) {
        return Err(ErrorKind::WrongRuntime.because(format!(
            "the pods of {} run rootless: start it as its owner without --runtime, or remove them with --clean",
            machine.data_dir.display()
        )));
    }

    let outcome = if is_requested(machine) {
        // On success, this replaces the process.
        enter(machine).await.map(drop)
    } else {
        match &machine.node.runtime {
            Some(RuntimeChoice::Rootless) => {
                let message = "--runtime rootless is not for root: use embedded";
                return Err(ErrorKind::InvalidConfig.because(message));
            }
            Some(RuntimeChoice::Auto) => runtime::check_host(&machine.data_dir),
            // Any other configuration leaves nothing to choose.
            _ => Ok(()),
        }
    };
    let Err(cause) = outcome else { return Ok(None) };

    // Simulated containers must not take the place of real ones.
    let was_real = LastRuntime::read(&machine.data_dir).is_some_and(|runtime| !runtime.is_simulated());
    let may_simulate = !has_holder && !was_real;
    match &machine.node.runtime {
        Some(RuntimeChoice::Auto) if may_simulate => {
            progress.say(&format!("no real containers, because {cause}"));
            Ok(Some(RuntimeChoice::Fake))
        }
        Some(_) => Err(ErrorKind::UnsupportedHost.because(cause)),
        None => Err(ErrorKind::UnsupportedHost
            .because(format!("{cause}; or run as root, or pass --runtime fake to simulate containers"))),
    }
}

async fn enter(machine: &MachineConfig) -> Result<Infallible, Failure> {
    check_options(machine)?;
    entry::exec(&Holder::find_or_start(&machine.data_dir).await?)
}

/// Rejects the options that need the host's network or root.
pub(crate) fn check_options(machine: &MachineConfig) -> Result<(), Failure> {
    let MachineConfig { node, control_plane, cluster, .. } = machine;
    let options = [
        ("--node-ip", !node.ips.is_empty()),
        ("--cni", node.cni.is_on()),
        ("--cni-chaining", node.cni.is_chaining()),
        ("--advertise-address", control_plane.advertise_address.is_some()),
        ("--static-pods", control_plane.static_pods),
        ("--store etcd", matches!(control_plane.store, StoreChoice::Etcd(_))),
        ("--virtual-ip", cluster.virtual_ip.is_some()),
        ("--load-balancer-range", cluster.load_balancer_range.is_some()),
        ("--load-balancer-on-nodes", cluster.load_balancer_on_nodes == Some(true)),
        ("IPv6", machine.cidrs().has_ipv6()),
    ];

    match options.into_iter().find(|(_, is_set)| *is_set) {
        Some((option, _)) => {
            Err(ErrorKind::InvalidConfig.because(format!("a rootless node does not support {option}")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rootless_rejects_options_that_need_the_host() {
        check_options(&MachineConfig::example(|_| {})).unwrap();
        let machine = MachineConfig::example(|machine| machine.control_plane.static_pods = true);
        assert!(check_options(&machine).unwrap_err().to_string().ends_with("--static-pods"));
    }

    #[test]
    fn default_runtime_is_real_for_every_user() {
        let machine = MachineConfig::example(|_| {});
        assert_eq!(machine.runtime(), RuntimeChoice::Embedded);
        assert_eq!(is_requested(&machine), !host::is_root());
        assert_eq!(runtime_name(&machine), if host::is_root() { "embedded" } else { "rootless" });
    }
}
