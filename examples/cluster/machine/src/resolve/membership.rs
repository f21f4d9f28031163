//! Decides whether a machine can be a member of an HA control plane.

use kube_cluster_compose::Failure;
use kube_shared_transport::host_network;

use crate::config::{ControlPlaneConfig, MachineConfig, RuntimeKind, StoreChoice};
use crate::host::local_node::LocalNode;
use crate::state::membership::ControlPlaneMembership;

/// Rejects a configuration that cannot be part of an HA control plane.
pub(crate) fn check_ha_supported(machine: &MachineConfig, node: &LocalNode) -> Result<(), String> {
    let needs_static_pods = !machine.has_external_store();
    let blockers = [
        (
            needs_static_pods && machine.control_plane.store != StoreChoice::Embedded,
            "needs the embedded store or an external etcd",
        ),
        (
            needs_static_pods && matches!(node.runtime, RuntimeKind::Fake | RuntimeKind::Custom),
            "needs the embedded runtime or containerd, and so root; or else an external etcd",
        ),
        (
            needs_static_pods && machine.backends.changes_control_plane(),
            "would run without this program's own store and control plane changes, unless the store is external",
        ),
        (host_network::is_separate(), "cannot be rootless"),
        (machine.control_plane.simulated_nodes > 0, "cannot be used with --nodes"),
        (
            machine.control_plane.fixed_address().unwrap_or(node.ip).is_loopback(),
            "needs an address that the other machines can reach: set --node-ip",
        ),
    ];

    let blocker = blockers.iter().find(|(applies, _)| *applies);
    blocker.map_or(Ok(()), |(_, reason)| Err(format!("a control plane on several machines {reason}")))
}

/// Rejects a member that would not use the same kind of store as the others. `machine` has the record applied.
pub(crate) fn check_store_kind(
    machine: &MachineConfig,
    record: &ControlPlaneMembership,
) -> Result<(), &'static str> {
    match &record.shared_store {
        None if machine.has_external_store() => {
            Err("this cluster's control plane nodes use the embedded store")
        }
        Some(shared)
            if shared.is_customized && record.is_new() && !machine.backends.changes_control_plane() =>
        {
            Err("this cluster's program has its own store or control plane changes: use that program")
        }
        Some(_) if !machine.has_external_store() => {
            Err("this cluster's control plane nodes share an external etcd or their program's own store")
        }
        Some(_) if machine.control_plane.static_pods => Err("--static-pods needs the embedded store"),
        _ => Ok(()),
    }
}

/// Fails for a setting that the record overrides.
pub(crate) fn check_shared_flags(
    machine: &MachineConfig,
    record: &ControlPlaneMembership,
) -> Result<(), Failure> {
    let config = &machine.control_plane;
    let is_set = [config.secure_port.is_some(), !config.authorization_modes.is_empty()];
    let recorded = shared_flags(&record.apply(machine.clone())?.control_plane);

    for (n, (flag, value)) in shared_flags(config).iter().enumerate() {
        let (_, fixed) = &recorded[n];
        if is_set[n] && value != fixed {
            let cause = "cannot change once the cluster is set up for high availability";
            return Err(format!("--{flag} {cause}: using {fixed} instead of {value}").into());
        }
    }
    Ok(())
}

fn shared_flags(config: &ControlPlaneConfig) -> [(&'static str, String); 2] {
    let modes = Vec::from_iter(config.authorization_modes().iter().map(ToString::to_string));
    [("secure-port", config.secure_port().to_string()), ("authorization-mode", modes.join(","))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ha_member_reports_changed_port_and_authorization_mode() {
        let mut record = ControlPlaneMembership::example();
        record.secure_port = 7443;
        let check = |change: fn(&mut MachineConfig)| {
            check_shared_flags(&MachineConfig::example(change), &record).map_err(|error| error.to_string())
        };

        assert_eq!(check(|_| ()), Ok(()));
        assert_eq!(check(|it| it.control_plane.secure_port = Some(7443)), Ok(()));
        for (result, advice) in [
            (check(|it| it.control_plane.secure_port = Some(8443)), "using 7443 instead of 8443"),
            (check(|it| it.control_plane.secure_port = Some(6443)), "using 7443 instead of 6443"),
            (
                check(|it| {
                    it.control_plane.authorization_modes = vec![kube_api::auth::AuthorizationMode::Node]
                }),
                "using Node,RBAC instead of Node",
            ),
        ] {
            assert!(result.unwrap_err().ends_with(advice), "{advice}");
        }
    }
}
