//! Rebuilds a machine's configuration from its data directory.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};

use super::{membership, ranges};
use crate::config::{MachineConfig, MaintenanceConfig};
use crate::host::local_node::LocalNode;
use crate::state::history::DataDirState;
use crate::state::joined::{JoinRecord, has_joined};
use crate::state::membership::ControlPlaneMembership;
use crate::state::{last_runtime, node_name, settings, store};

impl MachineConfig {
    /// Loads the part of a machine's configuration that its data directory records, for admin commands. The
    /// machine that created the cluster does not record its node options.
    ///
    /// # Errors
    /// Returns an error if a file in the data directory is corrupt.
    pub(crate) fn stored(data_dir: &Path) -> Result<Self, Failure> {
        let mut machine = Self { maintenance: MaintenanceConfig::stored(data_dir)?, ..Self::new(data_dir) };
        machine = match JoinRecord::read(data_dir)? {
            Some(joined) => joined.apply(machine),
            None => ranges::load_saved(&machine)?.unwrap_or(machine),
        };
        if let Some(published) = settings::cached(data_dir)? {
            machine.cluster = published.settings().into();
        }

        machine = node_name::apply(machine);
        if let Some(record) = ControlPlaneMembership::read(data_dir)? {
            machine = record.apply(machine)?;
        }
        Ok(last_runtime::apply(machine))
    }

    /// Validates and normalizes the settings as a start does. A machine that has run before starts despite an invalid
    /// value that earlier releases accepted, and reports it.
    pub(crate) fn for_start(&self) -> Result<Self, Failure> {
        let dir = &self.data_dir;
        let state = DataDirState::read(dir).unwrap_or_default();
        let has_run = state.is_ready || state.has_objects() || store::exists(dir) || has_joined(dir);
        if !has_run {
            self.validate()?;
        }

        let mut config = self.normalized()?;
        if config.keeps_settings {
            config.maintenance = config.maintenance.or_stored(dir)?;
        }
        Ok(config)
    }
}

/// Applies the machine's HA membership to its configuration, if it has one.
pub(crate) fn with_membership(machine: MachineConfig) -> Result<MachineConfig, Failure> {
    let Some(record) = ControlPlaneMembership::read(&machine.data_dir)? else { return Ok(machine) };
    as_member(machine, &record)
}

/// Applies a membership, and rejects a configuration that cannot run with it.
pub(crate) fn as_member(
    machine: MachineConfig,
    record: &ControlPlaneMembership,
) -> Result<MachineConfig, Failure> {
    let machine = record.apply(machine)?;
    membership::check_store_kind(&machine, record).with_kind(ErrorKind::WrongStore)?;
    membership::check_ha_supported(&machine, &LocalNode::detect(&machine))
        .with_kind(ErrorKind::InvalidConfig)?;
    Ok(machine)
}

/// Applies a joined machine's record. Cluster-wide settings keep their requested values until they are merged.
pub(crate) fn with_join_record(
    requested: MachineConfig,
    joined: &JoinRecord,
    membership: Option<&ControlPlaneMembership>,
) -> MachineConfig {
    let mut machine = joined.apply(requested.clone());
    machine.cluster = requested.cluster;

    if membership.is_some_and(|membership| membership.shared_store.is_some()) {
        machine.control_plane.store = requested.control_plane.store;
        machine.control_plane.etcd = requested.control_plane.etcd;
    }
    machine
}

/// Returns the node that a join record describes.
pub(crate) fn joined_node(joined: &JoinRecord, dir: &Path) -> LocalNode {
    LocalNode::detect(&joined.apply(MachineConfig::new(dir)))
}
