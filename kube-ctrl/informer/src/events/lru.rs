//! A bounded map with approximate LRU eviction.

use std::collections::HashMap;

/// The maximum number of entries.
const CAPACITY: usize = 4096;

/// A map keyed by hash. When it is full, the least recently used quarter of the entries is evicted.
#[derive(Debug, Default)]
pub(super) struct LruMap<V> {
    values: HashMap<u64, LruEntry<V>>,
    tick: u64,
}

#[derive(Debug, Default)]
struct LruEntry<V> {
    /// The value of the map's access counter at the last use.
    last_used: u64,
    value: V,
}

impl<V: Default> LruMap<V> {
    /// Returns the value for a key, inserting the default if it is absent.
    pub(super) fn get_or_default(&mut self, key: u64) -> &mut V {
        if self.values.len() >= CAPACITY && !self.values.contains_key(&key) {
            let mut ticks: Vec<u64> = self.values.values().map(|entry| entry.last_used).collect();
            let (_, &mut threshold, _) = ticks.select_nth_unstable(CAPACITY / 4);
            self.values.retain(|_, entry| entry.last_used >= threshold);
        }

        self.tick += 1;
        let entry = self.values.entry(key).or_default();
        entry.last_used = self.tick;
        &mut entry.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lru_map_keeps_recently_used_entries() {
        let mut map = LruMap::<bool>::default();
        *map.get_or_default(u64::MAX) = true;
        for key in 0..3 * CAPACITY as u64 {
            *map.get_or_default(key) = true;
            assert!(*map.get_or_default(u64::MAX) && map.values.len() <= CAPACITY);
        }
        assert!(*map.get_or_default(5 * CAPACITY as u64 / 2) && !*map.get_or_default(0));
    }
}
