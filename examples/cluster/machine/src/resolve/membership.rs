//! Decides whether a machine can be a member of an HA control plane.

use crate::config::{MachineConfig, RuntimeKind, Store};
use crate::host::local_node::LocalNode;

/// Rejects a configuration that cannot be part of an HA control plane.
pub(crate) fn check_ha_supported(machine: &MachineConfig, node: &LocalNode) -> Result<(), String> {
    let blockers = [
        (node.runtime != RuntimeKind::Embedded, "needs the embedded runtime, and so root"),
        (machine.control_plane.store != Store::Embedded, "needs the embedded store"),
        (machine.control_plane.simulated_nodes > 0, "cannot be used with --nodes"),
        (
            machine.backends.changes_control_plane(),
            "would run without this program's own store and control plane changes",
        ),
        (
            machine.control_plane.advertise_address.unwrap_or(node.ip).is_loopback(),
            "needs an address that the other machines can reach: set --node-ip",
        ),
    ];
    let blocker = blockers.iter().find(|(applies, _)| *applies);
    blocker.map_or(Ok(()), |(_, reason)| Err(format!("a control plane on several machines {reason}")))
}
