//! Rebuilds a machine's configuration from its data directory.

use std::path::Path;

use kube_cluster_compose::Failure;

use super::{membership, ranges};
use crate::config::{MachineConfig, MaintenanceConfig};
use crate::state::joined::JoinRecord;
use crate::state::{last_runtime, node_name, settings};

impl MachineConfig {
    /// Loads the part of a machine's configuration that its data directory records, for admin commands. The
    /// machine that created the cluster does not record its node options.
    ///
    /// # Errors
    /// Returns an error if a file in the data directory is corrupt.
    pub fn stored(data_dir: &Path) -> Result<Self, Failure> {
        let mut machine = Self { maintenance: MaintenanceConfig::stored(data_dir)?, ..Self::new(data_dir) };
        machine = match JoinRecord::read(data_dir)? {
            Some(joined) => joined.apply(machine),
            None => ranges::load_saved(&machine)?.unwrap_or(machine),
        };
        if let Some(published) = settings::cached(data_dir)? {
            machine.cluster = published.settings();
        }
        node_name::load_into(&mut machine);

        let mut machine = membership::with_membership(machine)?;
        last_runtime::load_into(&mut machine);
        Ok(machine)
    }
}
