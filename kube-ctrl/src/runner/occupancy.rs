//! Tracks how full a work queue is.

use super::Key;

/// The maximum combined length of a namespace and an object name. Unvalidated names, such as that of a
/// nonexistent owner, may be longer.
const MAX_KEY_LEN: usize = 63 + 253;

/// The number of queued keys and their total size in bytes.
#[derive(Debug, Default)]
pub(super) struct QueueOccupancy {
    keys: usize,
    bytes: usize,
}

fn key_len(key: &Key) -> usize {
    key.namespace.len() + key.name.len()
}

impl QueueOccupancy {
    /// Reserves room for a key, unless that would exceed `capacity` keys or their byte budget. An empty queue
    /// accepts any key.
    pub(super) fn try_reserve(&mut self, key: &Key, capacity: usize) -> bool {
        let keys = self.keys + 1;
        let bytes = self.bytes + key_len(key);
        let fits = keys == 1 || (keys <= capacity && bytes <= capacity.saturating_mul(MAX_KEY_LEN));
        if fits {
            *self = Self { keys, bytes };
        }
        fits
    }

    /// Releases the room reserved for a key.
    pub(super) fn release(&mut self, key: &Key) {
        *self = Self { keys: self.keys.saturating_sub(1), bytes: self.bytes.saturating_sub(key_len(key)) };
    }

    /// Whether at most half of the capacity is used, both in keys and in bytes.
    pub(super) fn is_at_most_half_full(&self, capacity: usize) -> bool {
        self.keys <= capacity / 2 && self.bytes <= capacity.saturating_mul(MAX_KEY_LEN) / 2
    }
}
