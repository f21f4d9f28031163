//! Caches the values read during recovery until the store loads them.

use bytes::Bytes;

use super::index::ValueLocation;

/// The live values read during recovery, in log order. An overwritten value is dropped immediately, so
/// garbage in the log does not add to memory use.
#[derive(Debug, Default)]
pub(super) struct RecoveredValueCache {
    values: Vec<CachedValue>,
    /// The index after the last value taken, which is most likely to be taken next.
    next: usize,
    remaining: usize,
}

#[derive(Debug)]
struct CachedValue {
    /// The segment and the offset in it.
    position: (u32, u32),
    /// Empty once it has been taken.
    value: Bytes,
}

impl RecoveredValueCache {
    /// Appends a value, whose location must come after all earlier ones.
    pub(super) fn push(&mut self, location: ValueLocation, value: Bytes) {
        if !value.is_empty() {
            self.values.push(CachedValue { position: (location.segment, location.offset), value });
            self.remaining += 1;
        }
    }

    /// Removes and returns the value at a location, or `None` if it is not cached.
    pub(super) fn take(&mut self, location: ValueLocation) -> Option<Bytes> {
        if location.length == 0 {
            return Some(Bytes::new());
        }

        let position = (location.segment, location.offset);
        let index = match self.values.get(self.next) {
            Some(next) if next.position == position => self.next,
            _ => self.values.binary_search_by_key(&position, |cached| cached.position).ok()?,
        };
        self.next = index + 1;

        let value = std::mem::take(&mut self.values.get_mut(index)?.value);
        if value.is_empty() {
            return None;
        }
        self.remaining -= 1;
        Some(value)
    }

    /// Removes the slots of the values that were taken, so that taking the others in order needs no search.
    pub(super) fn remove_taken(&mut self) {
        self.values.retain(|cached| !cached.value.is_empty());
        self.next = 0;
    }

    /// Whether all values have been taken.
    pub(super) fn is_empty(&self) -> bool {
        self.remaining == 0
    }
}

/// Copies values out of a read buffer, growing the heap in large steps.
#[derive(Debug, Default)]
pub(super) struct HeapPreallocatingCopier {
    /// An estimate of the bytes that can still be allocated before the heap has to grow through a system call.
    reserved: usize,
}

impl HeapPreallocatingCopier {
    /// The size of the block that is allocated and freed to grow the heap in advance. The allocator would not
    /// take a larger block from the top of the heap.
    const RESERVE_BYTES: usize = 120 << 10;

    /// Copies `value` into its own allocation.
    ///
    /// On threads other than the main one, the C library's allocator grows its heap page by page, with a
    /// system call per value that costs as much as reading the value. Allocating and freeing a larger block
    /// grows the heap once for many values.
    pub(super) fn copy(&mut self, value: &[u8]) -> Bytes {
        if self.reserved < value.len() {
            drop(std::hint::black_box(Vec::<u8>::with_capacity(Self::RESERVE_BYTES)));
            self.reserved = Self::RESERVE_BYTES;
        }
        self.reserved = self.reserved.saturating_sub(value.len());
        Bytes::copy_from_slice(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_cache_yields_each_value_once() {
        let location = |segment, offset, length| ValueLocation { segment, offset, length };
        let mut cache = RecoveredValueCache::default();
        for (n, byte) in (0..4).zip(b"abcd") {
            cache.push(location(n / 2, n * 8, 1), Bytes::copy_from_slice(&[*byte]));
        }
        cache.push(location(2, 0, 0), Bytes::new());
        assert_eq!(cache.take(location(1, 16, 1)).unwrap(), "c");
        assert_eq!(cache.take(location(1, 24, 1)).unwrap(), "d");
        assert_eq!(cache.take(location(1, 24, 1)), None);
        cache.remove_taken();
        assert_eq!(cache.take(location(0, 16, 1)), None, "there is none");
        assert_eq!(cache.take(location(2, 0, 0)).unwrap(), "", "nothing needs no memory");
        assert_eq!(cache.take(location(0, 0, 1)).unwrap(), "a");
        assert!(!cache.is_empty());
        assert_eq!(cache.take(location(0, 8, 1)).unwrap(), "b");
        assert!(cache.is_empty());
    }
}
