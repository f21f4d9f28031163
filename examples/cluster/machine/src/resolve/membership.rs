//! Decides whether a machine can be a member of an HA control plane.

use kube_cluster_compose::Failure;
use kube_shared_transport::host_network;

use crate::config::{ControlPlaneConfig, MachineConfig, RuntimeKind, StoreChoice};
use crate::host::local_node::LocalNode;
use crate::state::membership::ControlPlaneMembership;

/// The part of a machine's configuration that rules out an HA control plane.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum HaUnsupported {
    #[error("a control plane on several machines needs the embedded store or an external etcd")]
    Store,
    #[error(
        "a control plane on several machines needs the embedded runtime or containerd, and so root; or else an \
         external etcd"
    )]
    Runtime,
    #[error(
        "a control plane on several machines would run without this program's own store and control plane changes, \
         unless the store is external"
    )]
    CustomControlPlane,
    #[error("a control plane on several machines cannot be rootless")]
    Rootless,
    #[error("a control plane on several machines cannot be used with --nodes")]
    SimulatedNodes,
    #[error(
        "a control plane on several machines needs an address that the other machines can reach: set --node-ip"
    )]
    LoopbackAddress,
}

/// The way in which a member's store differs from that of the other members.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreMismatch {
    #[error("this cluster's control plane nodes use the embedded store")]
    ClusterUsesEmbedded,
    #[error("this cluster's program has its own store or control plane changes: use that program")]
    ClusterIsCustomized,
    #[error("this cluster's control plane nodes share an external etcd or their program's own store")]
    ClusterUsesExternal,
    #[error("--static-pods needs the embedded store")]
    StaticPods,
}

/// Rejects a configuration that cannot be part of an HA control plane.
pub(crate) fn check_ha_supported(machine: &MachineConfig, node: &LocalNode) -> Result<(), HaUnsupported> {
    // Without an external store, the members run the control plane as static pods.
    if !machine.has_external_store() {
        if machine.control_plane.store != StoreChoice::Embedded {
            return Err(HaUnsupported::Store);
        }
        if matches!(node.runtime, RuntimeKind::Fake | RuntimeKind::Custom) {
            return Err(HaUnsupported::Runtime);
        }
        if machine.backends.changes_control_plane() {
            return Err(HaUnsupported::CustomControlPlane);
        }
    }

    if host_network::is_separate() {
        return Err(HaUnsupported::Rootless);
    }
    if machine.control_plane.simulated_nodes > 0 {
        return Err(HaUnsupported::SimulatedNodes);
    }
    if machine.control_plane.fixed_address().unwrap_or(node.ip).is_loopback() {
        return Err(HaUnsupported::LoopbackAddress);
    }
    Ok(())
}

/// Rejects a member that would not use the same kind of store as the others. `machine` has the record applied.
pub(crate) fn check_store_kind(
    machine: &MachineConfig,
    record: &ControlPlaneMembership,
) -> Result<(), StoreMismatch> {
    let Some(shared) = &record.shared_store else {
        if machine.has_external_store() {
            return Err(StoreMismatch::ClusterUsesEmbedded);
        }
        return Ok(());
    };

    if shared.is_customized && record.is_new() && !machine.backends.changes_control_plane() {
        return Err(StoreMismatch::ClusterIsCustomized);
    }
    if !machine.has_external_store() {
        return Err(StoreMismatch::ClusterUsesExternal);
    }
    if machine.control_plane.static_pods {
        return Err(StoreMismatch::StaticPods);
    }
    Ok(())
}

/// Fails for a setting that the record overrides.
pub(crate) fn check_shared_flags(
    machine: &MachineConfig,
    record: &ControlPlaneMembership,
) -> Result<(), Failure> {
    let requested = &machine.control_plane;
    let fixed = record.apply(machine.clone())?.control_plane;

    if requested.secure_port.is_some() {
        check_flag("secure-port", &requested.secure_port().to_string(), &fixed.secure_port().to_string())?;
    }
    if !requested.authorization_modes.is_empty() {
        check_flag("authorization-mode", &authorization_mode(requested), &authorization_mode(&fixed))?;
    }
    Ok(())
}

fn check_flag(flag: &str, requested: &str, fixed: &str) -> Result<(), Failure> {
    if requested == fixed {
        return Ok(());
    }

    let cause = "cannot change once the cluster is set up for high availability";
    Err(format!("--{flag} {cause}: using {fixed} instead of {requested}").into())
}

/// Returns the effective value of `--authorization-mode`.
fn authorization_mode(config: &ControlPlaneConfig) -> String {
    let modes: Vec<String> = config.authorization_modes().iter().map(ToString::to_string).collect();
    modes.join(",")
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
