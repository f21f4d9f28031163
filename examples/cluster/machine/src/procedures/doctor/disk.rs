//! Checks the file system that holds the data directory.

use rustix::fs::{StatVfsMountFlags, statvfs};

use crate::components::health::{checks, observe};
use crate::config::MachineConfig;
use crate::host::preflight::PreflightCheckResult;
use crate::host::preflight::disk::{
    GIB, check_eviction_threshold, nearest_existing_dir, unsupported_file_system,
};

pub(super) fn check(machine: &MachineConfig) -> Vec<PreflightCheckResult> {
    let dir = nearest_existing_dir(&machine.data_dir);
    let remedy = "set --data-dir to a directory on another file system";
    let space = match statvfs(dir) {
        Ok(space) => space,
        Err(error) => {
            return vec![PreflightCheckResult::failure(format!("{}: {error}", dir.display()), remedy)];
        }
    };

    let options = space.f_flag.contains(StatVfsMountFlags::NOEXEC).then_some("noexec");
    let condition = observe::disk(dir).and_then(|facts| checks::disk(&facts));
    let problems = unsupported_file_system(dir)
        .into_iter()
        .chain(options)
        .map(|problem| PreflightCheckResult::failure(format!("{} is {problem}", dir.display()), remedy));

    let free = space.f_bavail.saturating_mul(space.f_frsize) as f64 / GIB;
    PreflightCheckResult::problems_or_ok(
        problems
            .chain(condition.map(Into::into))
            .chain(check_eviction_threshold(&machine.data_dir, &machine.settings())),
        format!("{free:.1} GiB free at {}", dir.display()),
    )
}
