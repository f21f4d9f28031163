//! The roles of a process that was re-executed for a rootless node.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::roles;

use crate::config::MachineConfig;
use crate::host::rootless::entry::{HOLDER_VARIABLE, enter};
use crate::host::rootless::{self, hold};
use crate::procedures::clean;
use crate::procedures::report::Reporter;

pub(super) async fn remove_pods(data_dir: PathBuf, max_grace_seconds: OsString) -> Result<(), Failure> {
    let mut machine = MachineConfig::stored(&data_dir)?;
    machine.max_grace_period = Duration::from_secs(max_grace_seconds.to_string_lossy().parse()?);
    clean::clean_locked(&machine, &Reporter::printing()).await
}

/// Enters the namespaces if the process was started for that. Returns an exit code if it was started for
/// something else than running a machine, or has failed.
pub(crate) fn maybe_run() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let role = arguments.next().unwrap_or_default();
    let data_dir = PathBuf::from(arguments.next().unwrap_or_default());
    let max_grace_seconds = arguments.next().unwrap_or_default();

    if role == rootless::HOLDER_ARGUMENT {
        return Some(hold::run(&data_dir));
    }

    // Only a process that is to enter the namespaces has this variable.
    let holder = std::env::var(HOLDER_VARIABLE).ok()?;
    if let Err(error) = enter(&holder) {
        let error = format!("enter the namespaces of the rootless node: {error}");
        return Some(roles::main(|_| async move { Err(error.into()) }));
    }

    if role == rootless::clean::ARGUMENT {
        return Some(roles::main(|_| remove_pods(data_dir, max_grace_seconds)));
    }
    None
}
