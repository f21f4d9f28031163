//! Decides which parts of the host this process may change.

use kube_cluster_programs::host;
use rustix::thread::{CapabilitySet, capabilities};

/// Whether this process may program the packet filter. Root in an ordinary container may not.
pub(crate) fn is_network_admin() -> bool {
    host::is_root() && capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::NET_ADMIN))
}
