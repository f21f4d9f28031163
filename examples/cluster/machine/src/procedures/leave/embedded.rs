//! Lets the leave procedure stop a machine that runs in the same process.

use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;

use super::LeaveProcedure;
use crate::config::{CustomBackends, MachineConfig};

/// A machine that a leave stops through its token, because a signal would end the embedding program.
#[derive(Clone, Debug)]
pub(crate) struct EmbeddedMachine {
    data_dir: PathBuf,
    backends: CustomBackends,
    shutdown: CancellationToken,
}

impl EmbeddedMachine {
    pub(crate) fn new(config: &MachineConfig, shutdown: CancellationToken) -> Self {
        Self { data_dir: config.data_dir.clone(), backends: config.backends.clone(), shutdown }
    }

    pub(crate) fn leave_procedure(&self) -> LeaveProcedure {
        LeaveProcedure {
            data_dir: self.data_dir.clone(),
            backends: self.backends.clone(),
            embedded: Some(self.clone()),
            ..LeaveProcedure::default()
        }
    }

    pub(super) fn runs_in(&self, dir: &Path) -> bool {
        self.data_dir == dir && !self.shutdown.is_cancelled()
    }

    pub(super) fn stop(&self) {
        self.shutdown.cancel();
    }
}
