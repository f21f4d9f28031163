//! The specs of maintenance and health monitoring.

use std::path::PathBuf;

use super::api_server::CertificatesSpec;
use crate::config::store_spec::StoreSpec;
use crate::config::{MachineConfig, MaintenanceConfig, StoreChoice};
use crate::host::local_node::LocalNode;

/// The values that a start checks against the data directory and records there, before the store opens.
#[derive(Clone)]
pub(crate) struct DataDirSpec {
    pub(crate) store: StoreSpec,
    pub(crate) has_store_on_disk: bool,
    pub(crate) maintenance: MaintenanceConfig,
    pub(crate) kubeconfigs_server: String,
    pub(crate) api_features: Vec<String>,
}

impl DataDirSpec {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        Self {
            store: StoreSpec::new(config),
            has_store_on_disk: config.has_store_on_disk(),
            maintenance: config.maintenance.clone(),
            kubeconfigs_server: config.kubeconfigs_server(),
            api_features: config.roles.api_features(),
        }
    }
}

/// Scheduled backups and certificate renewal.
#[derive(Clone)]
pub(crate) struct MaintenanceSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) backups: MaintenanceConfig,
    pub(crate) certificates: CertificatesSpec,
    pub(crate) has_store_on_disk: bool,
    pub(crate) has_memory_store: bool,
}

impl MaintenanceSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            backups: config.maintenance.clone(),
            certificates: CertificatesSpec::new(config, node),
            has_store_on_disk: config.has_store_on_disk(),
            has_memory_store: config.control_plane.store == StoreChoice::Memory,
        }
    }
}

/// The subjects of the health checks.
#[derive(Clone, Debug)]
pub(crate) struct HealthSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) node_name: String,
    pub(crate) maintenance: MaintenanceConfig,
    pub(crate) has_store_on_disk: bool,
}

impl HealthSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            node_name: node.name.clone(),
            maintenance: config.maintenance.clone(),
            has_store_on_disk: config.has_store_on_disk(),
        }
    }
}
