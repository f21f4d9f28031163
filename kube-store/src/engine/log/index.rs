//! The in-memory index from each key to the location of its latest value in the log.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound;

use super::frame::ENTRY_HEADER_LEN;

/// The location of a value in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ValueLocation {
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) length: u32,
}

/// Maps keys to value locations and tracks each segment's live bytes. A key of up to 22 bytes, as all common
/// keys are, takes 36 bytes in a B-tree node, or 36 to 70 including overhead.
#[derive(Debug, Default)]
pub(super) struct KeyIndex {
    locations: BTreeMap<IndexKey, ValueLocation>,
    live: BTreeMap<u32, u64>,
    bytes: u64,
}

impl KeyIndex {
    /// Sets a key's location, or removes the key if `None`. Returns the previous location.
    pub(super) fn set(&mut self, key: &[u8], location: Option<ValueLocation>) -> Option<ValueLocation> {
        let old = match location {
            Some(location) => self.locations.insert(IndexKey::new(key), location),
            None => self.locations.remove(key),
        };
        self.update_live_bytes(key, old, location);
        old
    }

    /// Updates the live byte counts after a key's location changes.
    fn update_live_bytes(&mut self, key: &[u8], old: Option<ValueLocation>, new: Option<ValueLocation>) {
        if let Some(new) = new {
            let cost = entry_size(key, new);
            self.bytes += cost;
            *self.live.entry(new.segment).or_default() += cost;
        }
        let Some(old) = old else { return };
        let cost = entry_size(key, old);
        self.bytes -= cost;
        if let Some(live) = self.live.get_mut(&old.segment) {
            *live -= cost;
            if *live == 0 {
                self.live.remove(&old.segment);
            }
        }
    }

    /// Whether the latest value of `key` is at the given location.
    pub(super) fn is_at(&self, key: &[u8], location: ValueLocation) -> bool {
        self.locations.get(key) == Some(&location)
    }

    /// Iterates in order over the keys that start with `prefix`.
    pub(super) fn with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], ValueLocation)> {
        let from = self.locations.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.map(|(key, location)| (key.as_slice(), *location))
            .take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Returns the oldest segment that holds a live value.
    pub(super) fn oldest_live_segment(&self) -> Option<u32> {
        self.live.keys().next().copied()
    }

    /// Returns the total size of the live entries in the log, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Builds the index during recovery. Most keys arrive sorted, because revisions and Raft indexes increase. A
/// key that sorts after all others with the same first byte is buffered for a bulk insert, which is faster
/// than single inserts and fills the B-tree nodes.
#[derive(Debug)]
pub(super) struct KeyIndexBuilder {
    index: KeyIndex,
    /// Sorted runs of buffered keys, indexed by first byte. A buffered key is not in the index yet.
    sorted_runs: Vec<Vec<(IndexKey, Option<ValueLocation>)>>,
}

impl KeyIndexBuilder {
    pub(super) fn new() -> Self {
        Self { index: KeyIndex::default(), sorted_runs: (0..=u8::MAX).map(|_| Vec::new()).collect() }
    }

    /// Sets or removes a key's location, like [`KeyIndex::set`].
    pub(super) fn set(&mut self, key: &[u8], location: Option<ValueLocation>) -> Option<ValueLocation> {
        let Some(run) = key.first().and_then(|first| self.sorted_runs.get_mut(usize::from(*first))) else {
            return self.index.set(key, location);
        };

        let sorts_last = run.last().is_none_or(|(last, _)| last.as_slice() < key);
        if sorts_last {
            if location.is_some() {
                run.push((IndexKey::new(key), location));
                self.index.update_live_bytes(key, None, location);
            }
            return None;
        }

        // A buffered key is updated in place, and stays in its run even if it is removed.
        let found = run.binary_search_by(|(buffered, _)| buffered.as_slice().cmp(key));
        match found.ok().and_then(|at| run.get_mut(at)) {
            Some((_, buffered)) => {
                let old = std::mem::replace(buffered, location);
                self.index.update_live_bytes(key, old, location);
                old
            }
            None => self.index.set(key, location),
        }
    }

    pub(super) fn finish(self) -> KeyIndex {
        let Self { mut index, sorted_runs } = self;
        let sorted_runs =
            sorted_runs.into_iter().flatten().filter_map(|(key, location)| Some((key, location?)));
        index.locations.append(&mut sorted_runs.collect());
        index
    }
}

fn entry_size(key: &[u8], location: ValueLocation) -> u64 {
    (ENTRY_HEADER_LEN + key.len()) as u64 + u64::from(location.length)
}

/// An index key, stored inline when short. Boxing every key would double the memory and cost an allocation each.
#[derive(Debug)]
enum IndexKey {
    Inline(u8, [u8; Self::INLINE_LEN]),
    Boxed(Box<[u8]>),
}

impl IndexKey {
    const INLINE_LEN: usize = 22;

    fn new(key: &[u8]) -> Self {
        let mut short = [0; Self::INLINE_LEN];
        match short.get_mut(..key.len()) {
            // The key fits in the array, so its length fits in a `u8`.
            Some(prefix) => {
                prefix.copy_from_slice(key);
                Self::Inline(key.len() as u8, short)
            }
            None => Self::Boxed(key.into()),
        }
    }

    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline(length, bytes) => bytes.get(..usize::from(*length)).unwrap_or_default(),
            Self::Boxed(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for IndexKey {
    fn borrow(&self) -> &[u8] {
        self.as_slice()
    }
}

impl Ord for IndexKey {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.as_slice().cmp(other.as_slice())
    }
}

impl PartialOrd for IndexKey {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for IndexKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for IndexKey {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_entry_with_inline_key_takes_36_bytes() {
        assert_eq!(size_of::<IndexKey>() + size_of::<ValueLocation>(), 36);
    }

    #[test]
    fn key_index_bulk_build_matches_incremental_inserts() {
        let mut rng = fastrand::Rng::with_seed(3);
        let mut one = KeyIndex::default();
        let mut all = KeyIndexBuilder::new();
        for n in 0..2000u32 {
            // Keys mostly ascend, interleaved with updates and deletes of earlier keys.
            let number = if rng.u8(..) < 160 { n } else { rng.u32(..=n) };
            let key = [&b"ev"[..], b"e"][rng.usize(..2)].iter().copied().chain(number.to_be_bytes());
            let key: Vec<u8> = if rng.u8(..) < 5 { Vec::new() } else { key.collect() };
            let location = ValueLocation { segment: n / 500, offset: n * 8, length: n };
            let location = (rng.u8(..) < 200).then_some(location);
            assert_eq!(one.set(&key, location), all.set(&key, location));
        }
        let all = all.finish();
        assert!(one.locations == all.locations && one.locations.len() > 500);
        assert_eq!((&one.live, one.bytes), (&all.live, all.bytes));
    }

    #[test]
    fn index_tracks_live_bytes_and_oldest_segment() {
        let mut index = KeyIndex::default();
        let long = [7; 40];
        let location = |segment, offset| ValueLocation { segment, offset, length: 100 };
        index.set(b"a", Some(location(1, 64)));
        index.set(&long, Some(location(1, 200)));
        index.set(b"ab", Some(location(2, 64)));
        assert_eq!((index.oldest_live_segment(), index.bytes()), (Some(1), 3 * 108 + 1 + 40 + 2));
        let keys: Vec<_> = index.with_prefix(b"a").map(|(key, _)| key.to_vec()).collect();
        assert_eq!(keys, [b"a".to_vec(), b"ab".to_vec()]);
        index.set(b"a", Some(location(2, 300)));
        index.set(&long, None);
        index.set(b"unknown", None);
        assert_eq!((index.oldest_live_segment(), index.bytes()), (Some(2), 2 * 108 + 1 + 2));
        assert!(index.is_at(b"a", location(2, 300)) && !index.is_at(b"a", location(1, 64)));
    }
}
