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

    let mut problems = Vec::new();
    if let Some(file_system) = unsupported_file_system(dir) {
        problems.push(PreflightCheckResult::failure(format!("{} is {file_system}", dir.display()), remedy));
    }
    if space.f_flag.contains(StatVfsMountFlags::NOEXEC) {
        problems.push(PreflightCheckResult::failure(format!("{} is noexec", dir.display()), remedy));
    }
    if let Some(facts) = observe::disk(dir)
        && let Some(condition) = checks::disk(&facts)
    {
        problems.push(condition.into());
    }
    if let Some(pressure) = check_eviction_threshold(&machine.data_dir, &machine.settings()) {
        problems.push(pressure);
    }

    let free = space.f_bavail.saturating_mul(space.f_frsize) as f64 / GIB;
    PreflightCheckResult::problems_or_ok(problems, format!("{free:.1} GiB free at {}", dir.display()))
}
