//! Preserves the settings of a previously joined machine on which a backup was restored.
//!
//! After the restore the machine is the cluster's only control plane node, but its systemd unit still runs
//! `cluster join` without flags.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use serde::{Deserialize, Serialize};

use super::joined::has_joined;
use crate::config::{ComponentOptions, ControlPlaneConfig, MachineConfig, NodeConfig};

pub(crate) const FORMER_JOIN_FILE: &str = "former-join.json";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FormerJoinSettings {
    node: NodeConfig,
    roles: ComponentOptions,
    secure_port: u16,
    authorization_modes: Vec<String>,
}

pub(super) fn was_restored(dir: &Path) -> bool {
    dir.join(FORMER_JOIN_FILE).exists()
}

/// Saves a joined machine's settings before a restore removes its `joined.json` and its HA membership record.
/// Settings saved by an earlier restore are kept unless they are corrupt.
pub(crate) fn save_former_settings(stored: &MachineConfig) -> Result<(), Failure> {
    let file = stored.data_dir.join(FORMER_JOIN_FILE);
    if !has_joined(&stored.data_dir) && json_file::read::<FormerJoinSettings>(&file).is_ok() {
        return Ok(());
    }

    // A control plane node has no tunnel. `None` would leave the label on its Node.
    let tunnel = stored.node.tunnel.and(Some(false));
    // Release 0.1.3 cannot read `rootless` here, and the data directory records it anyway.
    let runtime = stored.node.concrete_runtime().cloned();
    let node = NodeConfig { tunnel, runtime, ..stored.node.clone() };
    let roles = stored.roles.clone();
    let secure_port = stored.control_plane.secure_port();
    let authorization_modes =
        stored.control_plane.authorization_modes().iter().map(ToString::to_string).collect();
    json_file::write(&file, &FormerJoinSettings { node, roles, secure_port, authorization_modes })
}

/// Fills in the saved settings that `machine` leaves unset.
pub(crate) fn with_former_settings(mut machine: MachineConfig) -> Result<MachineConfig, Failure> {
    let Some(former) = json_file::read::<FormerJoinSettings>(&machine.data_dir.join(FORMER_JOIN_FILE))?
    else {
        return Ok(machine);
    };

    machine.node = machine.node.or(former.node);
    machine.roles = machine.roles.or(former.roles);
    machine.maintenance = machine.maintenance.or_stored(&machine.data_dir)?;

    // The record has a value even where none was set, and a default must not come back as if it had been.
    let defaults = ControlPlaneConfig::default();
    let config = &mut machine.control_plane;
    if former.secure_port != defaults.secure_port() {
        config.secure_port.get_or_insert(former.secure_port);
    }
    let modes: Vec<_> =
        former.authorization_modes.iter().map(|mode| mode.parse()).collect::<Result<_, _>>()?;
    if config.authorization_modes.is_empty() && modes != defaults.authorization_modes() {
        config.authorization_modes = modes;
    }
    Ok(machine)
}

#[cfg(test)]
mod tests {
    use kube_node::adapter::cri::CgroupDriver;

    use super::*;

    #[test]
    fn explicit_default_overrides_setting_saved_by_restore() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(crate::state::joined::FILE), "{}").unwrap();

        let mut joined = MachineConfig::new(dir.path());
        joined.control_plane.secure_port = Some(7443);
        joined.control_plane.authorization_modes = vec![kube_api::auth::AuthorizationMode::Node];
        joined.node.kubelet_port = Some(1);
        joined.node.cgroup_driver = Some(CgroupDriver::Systemd);
        save_former_settings(&joined).unwrap();

        for flag in ["secure-port", "authorization-mode", "kubelet-port", "cgroup-driver"] {
            let mut machine = MachineConfig::new(dir.path());
            match flag {
                "secure-port" => machine.control_plane.secure_port = Some(6443),
                "authorization-mode" => {
                    machine.control_plane.authorization_modes = machine.control_plane.authorization_modes()
                }
                "kubelet-port" => machine.node.kubelet_port = Some(10250),
                _ => machine.node.cgroup_driver = Some(CgroupDriver::Cgroupfs),
            }
            let machine = with_former_settings(machine).unwrap();

            assert_eq!(machine.control_plane.secure_port() == 6443, flag == "secure-port");
            assert_eq!(machine.control_plane.authorization_modes().len() == 2, flag == "authorization-mode");
            assert_eq!(machine.kubelet_port() == 10250, flag == "kubelet-port");
            assert_eq!(machine.cgroup_driver() == CgroupDriver::Cgroupfs, flag == "cgroup-driver");
        }
    }

    #[test]
    fn restore_leaves_default_settings_unset() {
        let dir = tempfile::tempdir().unwrap();
        save_former_settings(&MachineConfig::new(dir.path())).unwrap();

        let restored = with_former_settings(MachineConfig::new(dir.path())).unwrap().control_plane;
        assert_eq!((restored.secure_port, restored.authorization_modes), (None, Vec::new()));
    }

    #[test]
    fn restore_on_a_worker_turns_its_tunnel_off() {
        for (before, after) in [(None, None), (Some(true), Some(false))] {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join(crate::state::joined::FILE), "{}").unwrap();

            let mut worker = MachineConfig::new(dir.path());
            worker.node.tunnel = before;
            save_former_settings(&worker).unwrap();

            let restored = with_former_settings(MachineConfig::new(dir.path())).unwrap();
            assert_eq!(restored.node.tunnel, after);
        }
    }
}
