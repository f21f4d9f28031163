//! The machine's resources, from which the default limits follow.

use kube_shared_base::memory_limit;

/// Returns one unit for each `bytes_per_unit` of the memory that this process may use.
pub(crate) fn memory_share(bytes_per_unit: u64) -> usize {
    usize::try_from(memory_limit() / bytes_per_unit).unwrap_or(usize::MAX)
}
