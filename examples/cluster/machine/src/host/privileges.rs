//! Decides which parts of the host this process may change.

use kube_cluster_programs::host;
use rustix::thread::{CapabilitySet, capabilities};

use super::neighbors::Neighbors;
use crate::config::{MachineConfig, Runtime};

/// Whether this machine runs real containers rather than simulated ones.
pub(crate) fn runs_pods(machine: &MachineConfig) -> bool {
    host::is_root() && machine.runtime() != Runtime::Fake
}

/// Whether this process may program the packet filter. Root in an ordinary container may not.
pub(crate) fn is_network_admin() -> bool {
    host::is_root() && capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::NET_ADMIN))
}

/// Whether the nftables tables are this machine's. All clusters of a network namespace share their names, so a
/// simulated machine leaves them to a real one.
pub(crate) fn owns_nftables(machine: &MachineConfig) -> bool {
    is_network_admin() && (runs_pods(machine) || Neighbors::find(&machine.data_dir).real_cluster().is_none())
}
