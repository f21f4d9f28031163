//! Groups the versions that a store loads into key histories.

use bytes::Bytes;

use super::history::KeyHistory;
use super::version::StoredKeyVersion;

/// The number of versions in one allocation. Growing a single vector would touch twice the memory.
const CHUNK_LEN: usize = 4096;
/// The number of key bytes in a radix digit.
const DIGIT_LEN: usize = 15;

/// Versions with their keys, in the order in which they were loaded.
#[derive(Debug, Default)]
pub(super) struct LoadedVersions {
    chunks: Vec<Vec<Option<(Bytes, StoredKeyVersion)>>>,
}

/// A version's position, and the part of its key that is being sorted.
#[derive(Debug)]
struct SortEntry {
    digit: u128,
    position: usize,
}

impl LoadedVersions {
    pub(super) fn push(&mut self, key: Bytes, version: StoredKeyVersion) {
        match self.chunks.last_mut().filter(|chunk| chunk.len() < CHUNK_LEN) {
            Some(chunk) => chunk.push(Some((key, version))),
            None => self.chunks.push(vec![Some((key, version))]),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(Vec::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns the histories in key order. Each has its versions in the order in which they were loaded.
    pub(super) fn into_histories(mut self) -> impl Iterator<Item = (Bytes, KeyHistory)> {
        let order = radix_sort(self.len(), |position| self.key(position));
        let mut versions = order.into_iter().filter_map(move |entry| self.take(entry.position)).peekable();
        std::iter::from_fn(move || {
            let (key, first) = versions.next()?;
            let mut history = KeyHistory::new(first);
            while let Some((_, version)) = versions.next_if(|(next, _)| *next == key) {
                history.push(version);
            }
            history.shrink_to_fit();
            Some((key, history))
        })
    }

    fn key(&self, position: usize) -> &[u8] {
        let entry = self.chunks.get(position / CHUNK_LEN).and_then(|chunk| chunk.get(position % CHUNK_LEN));
        entry.and_then(Option::as_ref).map(|(key, _)| key.as_ref()).unwrap_or_default()
    }

    fn take(&mut self, position: usize) -> Option<(Bytes, StoredKeyVersion)> {
        self.chunks.get_mut(position / CHUNK_LEN)?.get_mut(position % CHUNK_LEN)?.take()
    }
}

/// Sorts the positions below `len` by key, stably, starting with the most significant digit. It reads a key once
/// per digit, whereas a comparison sort would miss the CPU cache in most comparisons.
fn radix_sort<'k>(len: usize, key: impl Fn(usize) -> &'k [u8]) -> Vec<SortEntry> {
    let mut entries: Vec<_> = (0..len).map(|position| SortEntry { digit: 0, position }).collect();
    // The keys in each of these ranges are equal up to its offset.
    let mut unsorted = vec![(0..len, 0)];
    while let Some((range, offset)) = unsorted.pop() {
        let mut start = range.start;
        let part = entries.get_mut(range).unwrap_or_default();
        for entry in part.iter_mut() {
            entry.digit = digit(key(entry.position), offset);
        }
        part.sort_unstable_by_key(|entry| entry.digit);
        for equal in part.chunk_by_mut(|a, b| a.digit == b.digit) {
            match &*equal {
                [first, _, ..] if key(first.position).len() > offset + DIGIT_LEN => {
                    unsorted.push((start..start + equal.len(), offset + DIGIT_LEN));
                }
                _ => equal.sort_unstable_by_key(|entry| entry.position),
            }
            start += equal.len();
        }
    }
    entries
}

/// Returns the key's bytes at `offset`, padded with zeros. The last byte is their number, plus one if the key
/// continues, so that a key sorts before its extensions.
fn digit(key: &[u8], offset: usize) -> u128 {
    let rest = key.get(offset..).unwrap_or_default();
    let mut bytes = rest.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; DIGIT_LEN + 1];
        padded[..rest.len()].copy_from_slice(rest);
        padded
    });
    bytes[DIGIT_LEN] = rest.len().min(DIGIT_LEN + 1) as u8;
    u128::from_be_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyValue;

    #[test]
    fn histories_are_sorted_by_key_and_keep_the_load_order() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut versions = LoadedVersions::default();
        let mut expected = Vec::new();
        for mod_revision in (0..).take(2 * CHUNK_LEN + 7) {
            // The keys repeat, extend each other, and end in zeros on both sides of a digit's boundary.
            let mut key = vec![b'/'; rng.usize(..3 * DIGIT_LEN)];
            key.extend((0..rng.usize(..4)).map(|_| [0, b'/', 255][rng.usize(..3)]));
            let kv = KeyValue { key: key.into(), mod_revision, ..KeyValue::default() };
            let (key, version) = StoredKeyVersion::new(kv, 0);
            expected.push((key.clone(), mod_revision));
            versions.push(key, version);
        }
        expected.sort();
        let histories: Vec<_> = versions.into_histories().collect();
        assert!(histories.is_sorted_by(|a, b| a.0 < b.0));
        let found = histories
            .iter()
            .flat_map(|(key, history)| history.versions().map(|version| (key.clone(), version.revision)));
        assert!(found.eq(expected));
    }
}
