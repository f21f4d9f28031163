//! The default limits, which follow from the machine's memory and its limit on open files.

use kube_shared_base::memory_limit;
use kube_shared_transport::open_file_limit;

/// The memory that is left to the API server, the store and the other components of a small machine.
const RESERVED_BYTES: u64 = 384 << 20;
/// The memory of a request that is stalled in the middle of a large body, with the buffers of both its sockets.
const BYTES_PER_CONNECTION: u64 = 384 << 10;

pub(super) fn default_connections() -> usize {
    connections_for(memory_limit(), open_file_limit())
}

pub(super) fn default_namespace_bytes() -> usize {
    usize::try_from((memory_limit() / 32).min(256 << 20)).unwrap_or(usize::MAX)
}

/// A client needs up to two file descriptors, and a third of them is left for the rest of the process.
fn connections_for(memory: u64, open_files: usize) -> usize {
    let by_memory = (memory.saturating_sub(RESERVED_BYTES) / BYTES_PER_CONNECTION).clamp(512, 65_536);
    usize::try_from(by_memory).unwrap_or(usize::MAX).min(open_files / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limit_follows_memory_and_open_files() {
        assert_eq!(connections_for(512 << 20, 1 << 20), 512);
        assert_eq!(connections_for(4 << 30, 1 << 20), 9898);
        assert_eq!(connections_for(64 << 30, 1 << 20), 65_536);
        assert_eq!(connections_for(64 << 30, 1024), 341);
    }
}
