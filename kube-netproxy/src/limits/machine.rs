//! The machine's resources, from which the default limits follow.

use kube_store_memory_limit::memory_limit;
use rustix::process::{Resource, getrlimit};

/// Returns one unit for each `bytes_per_unit` of the memory that this process may use.
pub(crate) fn memory_share(bytes_per_unit: u64) -> usize {
    usize::try_from(memory_limit() / bytes_per_unit).unwrap_or(usize::MAX)
}

pub(crate) fn open_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}
