//! A bounded map with approximate LRU eviction.

use std::collections::HashMap;

/// The maximum number of entries.
const CAPACITY: usize = 4096;

/// A map keyed by hash. When it is full, the least recently used quarter of the entries is evicted.
#[derive(Debug, Default)]
pub(super) struct LruMap<V> {
    /// The values, each with the value of the access counter at its last use.
    values: HashMap<u64, (u64, V)>,
    tick: u64,
}

impl<V: Default> LruMap<V> {
    /// Returns the value for a key, inserting the default if it is absent.
    pub(super) fn get_or_default(&mut self, key: u64) -> &mut V {
        if self.values.len() >= CAPACITY && !self.values.contains_key(&key) {
            let mut ticks: Vec<u64> = self.values.values().map(|(last_used, _)| *last_used).collect();
            let threshold = *ticks.select_nth_unstable(CAPACITY / 4).1;
            self.values.retain(|_, (last_used, _)| *last_used >= threshold);
        }
        self.tick += 1;
        let (last_used, value) = self.values.entry(key).or_default();
        *last_used = self.tick;
        value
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
