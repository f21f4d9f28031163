//! Sizes the buffers of layer extraction by the machine's memory.

/// The base 2 logarithm of the largest window that a Zstandard frame may declare: 128 MiB, as for `zstd -d`.
const MAX_ZSTD_WINDOW_LOG: u32 = 27;
/// Image builders use windows of up to 32 MiB, unless they are asked for long-distance matching.
const MIN_ZSTD_WINDOW_LOG: u32 = 25;
/// All Zstandard windows together may take one part in this many of the machine's memory.
const ZSTD_MEMORY_DIVISOR: u64 = 8;

/// An extraction buffers one chunk for each this many bytes of the machine's memory.
const MEMORY_BYTES_PER_CHUNK: u64 = 256 << 20;
const MIN_CHUNKS_IN_FLIGHT: u64 = 2;
/// This many chunks are enough that a run of small files does not stall decompression.
const MAX_CHUNKS_IN_FLIGHT: u64 = 16;

/// The directory paths of one layer may take one part in this many of the machine's memory.
const DIR_PATH_MEMORY_DIVISOR: u64 = 16;
const MAX_DIR_PATH_BYTES: u64 = 128 << 20;

/// The limits on the memory that extracting layers takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemoryLimits {
    /// The base 2 logarithm of the largest Zstandard window, which a decoder holds in memory.
    pub(super) zstd_window_log: u32,
    /// The number of Zstandard layers that are extracted at once.
    pub(super) zstd_decoders: usize,
    /// The number of chunks between the two threads of one extraction.
    pub(super) chunks_in_flight: usize,
    /// The memory for the directory paths of one layer, in bytes.
    pub(super) dir_path_bytes: usize,
}

impl MemoryLimits {
    /// Returns the limits for a machine with `memory` bytes.
    pub(super) fn for_machine(memory: u64) -> Self {
        let zstd_bytes = (memory / ZSTD_MEMORY_DIVISOR).max(1);
        let zstd_window_log = zstd_bytes.ilog2().clamp(MIN_ZSTD_WINDOW_LOG, MAX_ZSTD_WINDOW_LOG);
        let zstd_decoders = (zstd_bytes >> zstd_window_log).max(1);

        let chunks = (memory / MEMORY_BYTES_PER_CHUNK).clamp(MIN_CHUNKS_IN_FLIGHT, MAX_CHUNKS_IN_FLIGHT);
        let dir_path_bytes = (memory / DIR_PATH_MEMORY_DIVISOR).min(MAX_DIR_PATH_BYTES);
        Self {
            zstd_window_log,
            zstd_decoders: saturating_usize(zstd_decoders),
            chunks_in_flight: saturating_usize(chunks),
            dir_path_bytes: saturating_usize(dir_path_bytes),
        }
    }
}

fn saturating_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self::for_machine(kube_shared_base::memory_limit())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extraction_memory_follows_the_machine() {
        let small = MemoryLimits {
            zstd_window_log: 26,
            zstd_decoders: 1,
            chunks_in_flight: 2,
            dir_path_bytes: 32 << 20,
        };
        let large = MemoryLimits {
            zstd_window_log: 27,
            zstd_decoders: 8,
            chunks_in_flight: 16,
            dir_path_bytes: 128 << 20,
        };
        assert_eq!(MemoryLimits::for_machine(512 << 20), small);
        assert_eq!(MemoryLimits::for_machine(8 << 30), large);
    }
}
