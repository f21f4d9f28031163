//! Applies a machine's membership in an HA control plane.

use kube_cluster_compose::Failure;

use crate::config::{MachineConfig, Runtime, Store};
use crate::state::membership::ControlPlaneMembership;

/// Applies the machine's HA membership to its configuration, if it has one.
pub(crate) fn with_membership(machine: MachineConfig) -> Result<MachineConfig, Failure> {
    let Some(membership) = ControlPlaneMembership::read(&machine.data_dir)? else { return Ok(machine) };
    let machine = membership.apply(machine)?;
    check_ha_supported(&machine)?;
    Ok(machine)
}

/// Rejects a configuration that cannot be part of an HA control plane.
pub(crate) fn check_ha_supported(machine: &MachineConfig) -> Result<(), String> {
    let blockers = [
        (machine.runtime() != Runtime::Embedded, "needs the embedded runtime, and so root"),
        (machine.control_plane.store != Store::Embedded, "needs the embedded store"),
        (machine.control_plane.simulated_nodes > 0, "cannot be used with --nodes"),
        (
            machine.backends.changes_control_plane(),
            "would run without this program's own store and control plane changes",
        ),
        (
            machine.advertise_address().is_loopback(),
            "needs an address that the other machines can reach: set --node-ip",
        ),
    ];
    let blocker = blockers.iter().find(|(applies, _)| *applies);
    blocker.map_or(Ok(()), |(_, reason)| Err(format!("a control plane on several machines {reason}")))
}
