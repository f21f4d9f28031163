//! Checks the files of the embedded store.

use std::io::ErrorKind;

use super::PreflightCheckContext;
use crate::components::health::Reason;
use crate::host::preflight::PreflightCheckResult;
use crate::state::history::DataDirState;
use crate::state::store::{self, Verification};

pub(super) async fn check(target: &PreflightCheckContext) -> Vec<PreflightCheckResult> {
    let data_dir = &target.machine.data_dir;
    if target.is_worker || target.is_new || !target.machine.has_store_on_disk() {
        return Vec::new();
    }

    // The check of the configuration reports a state file that cannot be read.
    let state = DataDirState::read(data_dir).unwrap_or_default();
    if target.is_running && state.external_store {
        return Vec::new();
    }
    if let Err(error) = state.check_no_data_loss(data_dir) {
        return vec![PreflightCheckResult::failure(error.to_string(), "")];
    }

    let dir = data_dir.join("store");
    if !dir.is_dir() {
        return Vec::new();
    }

    let result = match store::verify(data_dir).await {
        Ok(Verification::Intact) => {
            PreflightCheckResult::ok(format!("no damaged log segment in {}", dir.display()))
        }
        Ok(Verification::Changing) => {
            PreflightCheckResult::ok("it is being written; stop the cluster to verify all of it")
        }
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            Reason::StoreCorrupt.because(format!("{}: {error}", dir.display())).into()
        }
        Err(error) => PreflightCheckResult::failure(
            format!("{}: {error}", dir.display()),
            "check the disk, and run this as the owner of the directory",
        ),
    };
    vec![result]
}
