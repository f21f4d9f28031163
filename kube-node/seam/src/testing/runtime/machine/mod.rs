//! The checks that a runtime must pass, beyond the contract suite, to run the pods of a real machine.

mod addresses;
mod harness;
mod processes;
mod reopening;

use kube_shared_base::contract::{Suite, suite};

pub use harness::MachineHarness;

/// Returns the checks of what a machine needs from a runtime, in addition to
/// [`runtime_checks`](super::runtime_checks). They take real time.
///
/// | group | checks that | or else |
/// |---|---|---|
/// | `addresses` | pods get valid and unique IPs from the node's CIDRs, and stopped ones release them | Services have no endpoints, or other nodes no route |
/// | `reopening` | a new instance takes over the pods of an earlier one | a restart runs pods twice, and `clean` leaves them |
/// | `processes` | containers get their environment and mounts, and keep their log and exit code | pods lack their ConfigMaps, Secrets and token |
///
/// The checks send no traffic to a pod, and all instances share one process, so state in a `static` goes unnoticed.
/// They do not test isolation or limits.
pub fn machine_checks() -> Suite<MachineHarness> {
    suite![
        addresses::are_valid_for_endpoints,
        addresses::come_from_pod_cidrs,
        addresses::are_absent_with_host_network,
        addresses::stay_reserved_after_reopening,
        addresses::are_released,
        reopening::keeps_name,
        reopening::lists_pods_unchanged,
        reopening::stops_containers_gracefully,
        reopening::removes_pods,
        processes::get_environment,
        processes::see_mounts,
        processes::are_supervised_after_reopening,
    ]
    .with_cleanup(|machine| Box::pin(machine.with_instance(async |harness| harness.remove_all().await)))
}
