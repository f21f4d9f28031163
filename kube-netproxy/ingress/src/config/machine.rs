//! The default limits, which follow from the machine's memory and its limit on open files.

use kube_shared_base::memory_limit;
use kube_shared_transport::open_file_limit;

/// The memory that is left to the API server, the store and the other components of a small machine.
const RESERVED_BYTES: u64 = 384 << 20;
/// The memory of a request that is stalled in the middle of a large body, with the buffers of both its sockets.
const BYTES_PER_CONNECTION: u64 = 384 << 10;
const MIN_CONNECTIONS: u64 = 512;
const MAX_CONNECTIONS: u64 = 65_536;

/// The routes of one namespace may take the machine's memory divided by this.
const NAMESPACE_MEMORY_DIVISOR: u64 = 32;
const MAX_NAMESPACE_BYTES: u64 = 256 << 20;

pub(super) fn default_connections() -> usize {
    connections_for(memory_limit(), open_file_limit())
}

pub(super) fn default_namespace_bytes() -> usize {
    let bytes = MAX_NAMESPACE_BYTES.min(memory_limit() / NAMESPACE_MEMORY_DIVISOR);
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn connections_for(memory: u64, open_files: usize) -> usize {
    let available = memory.saturating_sub(RESERVED_BYTES);
    let by_memory = (available / BYTES_PER_CONNECTION).clamp(MIN_CONNECTIONS, MAX_CONNECTIONS);

    // A client needs up to two file descriptors, and a third of them is left for the rest of the process.
    let by_open_files = open_files / 3;

    usize::try_from(by_memory).unwrap_or(usize::MAX).min(by_open_files)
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
