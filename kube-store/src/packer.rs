//! Dictionary compression of values against similar earlier values. Most values come from the same few
//! clients, and would hardly compress by themselves.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use lz4_flex::block::{
    compress_into_with_dict, decompress_into_with_dict, decompress_with_dict, get_maximum_output_size,
};

/// The value sizes that are compressed. Smaller values gain nothing, and larger ones would hold a lock for
/// too long.
const PACKED_SIZES: RangeInclusive<usize> = 256..=32 << 10;
/// The maximum number of candidate dictionaries.
const MAX_DICTIONARIES: usize = 64;
/// Once a dictionary's total compressed output reaches this multiple of the next value's size, that value
/// becomes an additional dictionary. It may compress better, and trying costs comparatively little.
const RENEWAL_FACTOR: usize = 16;

thread_local! {
    /// The buffer for compressing and verifying a value. [`PACKED_SIZES`] bounds its size.
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Compresses values in memory using similar earlier values as LZ4 dictionaries, as
/// [`Config::pack`](crate::Config::pack) does; meant for caches in front of a store. It retains at most 64 values of up
/// to 32 KiB.
///
/// ```
/// let (mut packer, text) = (kube_store::internal::ValueCompressor::default(), "and so on ".repeat(100));
/// let [first, second] = [1, 2].map(|number| format!("{number} {text}").into());
/// assert!(packer.pack(&"/notes/1".into(), &first).is_none());
/// assert_eq!(packer.pack(&"/notes/2".into(), &second).unwrap().unpack(), second);
/// ```
#[doc(alias = "Compressor")]
#[derive(Debug, Default)]
pub struct ValueCompressor {
    candidates: VecDeque<CandidateDictionary>,
}

/// A dictionary that new values may use. Its length and directory are kept beside it, because following the
/// pointers of every candidate takes half as long as the compression itself.
#[derive(Debug)]
struct CandidateDictionary {
    dictionary: Arc<CompressionDictionary>,
    length: usize,
    directory_hash: u64,
    /// The compressed bytes that it has produced since a newer dictionary was tried.
    output_bytes: usize,
}

/// A value compressed to a third of its size or less.
#[derive(Debug, Clone)]
pub struct CompressedValue {
    pub(crate) bytes: Bytes,
    pub(crate) dictionary: Arc<CompressionDictionary>,
    pub(crate) length: u32,
}

/// A value that serves as a compression dictionary, with its key. It lives as long as any value compressed with it.
#[derive(Debug)]
pub(crate) struct CompressionDictionary {
    key: Bytes,
    value: Bytes,
}

impl ValueCompressor {
    /// Compresses a value. Returns `None` for a value under 256 bytes or over 32 KiB, and for one that becomes a
    /// dictionary for later values, which happens if no earlier value is similar, and occasionally otherwise.
    #[doc(alias = "compress")]
    pub fn pack(&mut self, key: &Bytes, value: &Bytes) -> Option<CompressedValue> {
        if !PACKED_SIZES.contains(&value.len()) {
            return None;
        }

        if let Some(candidate) = self.closest_candidate(key, value.len()) {
            if candidate.output_bytes >= RENEWAL_FACTOR * value.len() {
                candidate.output_bytes = 0;
            } else if let Some(packed) = candidate.dictionary.pack(value) {
                candidate.output_bytes += packed.bytes.len();
                return Some(packed);
            }
        }

        self.add_candidate(key, value);
        None
    }

    /// Returns the candidate that is closest in directory, and then in length. The newest wins a tie.
    fn closest_candidate(&mut self, key: &[u8], length: usize) -> Option<&mut CandidateDictionary> {
        // Consider only dictionaries of similar size, so that a value never keeps much more memory alive than
        // its own size.
        let distance = |candidate: &CandidateDictionary| candidate.length.abs_diff(length);
        let similar = self.candidates.iter().enumerate().filter(|(_, it)| distance(it) <= length / 4);

        let directory = directory_hash(key);
        let siblings = similar.clone().filter(|(_, it)| it.directory_hash == directory);
        let (at, _) = siblings.max_by_key(|(_, it)| Reverse(distance(it))).or_else(|| {
            similar.max_by_key(|(_, it)| (it.dictionary.shared_directory_len(key), Reverse(distance(it))))
        })?;
        self.candidates.get_mut(at)
    }

    fn add_candidate(&mut self, key: &Bytes, value: &Bytes) {
        if self.candidates.len() == MAX_DICTIONARIES {
            self.candidates.pop_front();
        }

        self.candidates.push_back(CandidateDictionary {
            dictionary: Arc::new(CompressionDictionary { key: key.clone(), value: value.clone() }),
            length: value.len(),
            directory_hash: directory_hash(key),
            output_bytes: 0,
        });
    }
}

impl CompressedValue {
    /// Decompresses the value.
    #[doc(alias = "decompress")]
    pub fn unpack(&self) -> Bytes {
        self.dictionary.unpack(&self.bytes, self.length)
    }
}

impl CompressionDictionary {
    /// Decompresses a value. This cannot fail, because every compressed value was verified by a round trip.
    pub(crate) fn unpack(&self, packed: &[u8], length: u32) -> Bytes {
        decompress_with_dict(packed, length as usize, &self.value).unwrap_or_default().into()
    }

    fn pack(self: &Arc<Self>, value: &[u8]) -> Option<CompressedValue> {
        let length = value.len().try_into().ok()?;
        let bytes = SCRATCH.with_borrow_mut(|scratch| {
            scratch.resize(value.len() + get_maximum_output_size(value.len()), 0);
            let bytes = self.compress_verified(value, scratch);
            // The buffer outlives the value, which may be a secret.
            scratch.fill(0);
            bytes
        })?;

        Some(CompressedValue { bytes, dictionary: Arc::clone(self), length })
    }

    /// Compresses a value, provided that it shrinks to a third and survives a round trip.
    fn compress_verified(&self, value: &[u8], scratch: &mut [u8]) -> Option<Bytes> {
        let (unpacked, packed) = scratch.split_at_mut_checked(value.len())?;
        let packed_len = compress_into_with_dict(value, packed, &self.value).ok()?;
        if packed_len > value.len() / 3 {
            return None;
        }
        let packed = packed.get(..packed_len)?;

        let unpacked_len = decompress_into_with_dict(packed, unpacked, &self.value).ok()?;
        if unpacked.get(..unpacked_len)? != value {
            return None;
        }
        Some(Bytes::copy_from_slice(packed))
    }

    /// Returns the length of the leading path segments that `key` shares with the dictionary's key.
    fn shared_directory_len(&self, key: &[u8]) -> usize {
        // This may run for every candidate, so most bytes are compared eight at a time.
        let words = self.key.as_chunks::<8>().0.iter().zip(key.as_chunks::<8>().0);
        let equal = 8 * words.take_while(|(a, b)| a == b).count();
        let equal = equal + self.key[equal..].iter().zip(&key[equal..]).take_while(|(a, b)| a == b).count();
        key[..equal].iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)
    }
}

/// Hashes a key up to its last slash. A collision only selects a worse dictionary.
fn directory_hash(key: &[u8]) -> u64 {
    let end = key.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    let mut hasher = DefaultHasher::new();
    hasher.write(&key[..end]);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_dictionary_is_chosen_by_directory_then_length() {
        let mut packer = ValueCompressor::default();
        for (key, length) in [("/a/x/1", 900), ("/a/x/2", 800), ("/a/y/1", 1000), ("/b/x/1", 1200)] {
            packer.add_candidate(&Bytes::from(key), &Bytes::from(vec![0; length]));
        }

        for (key, length, expected) in [
            ("/a/x/3", 1000, Some(900)),
            ("/a/x/3", 850, Some(800)),
            ("/a/x/3", 1300, Some(1000)),
            ("/b/z/1", 1000, Some(1200)),
            ("/a/x/3", 300, None),
        ] {
            let chosen = packer.closest_candidate(key.as_bytes(), length);
            assert_eq!(chosen.map(|it| it.length), expected, "{key} {length}");
        }
    }

    #[test]
    fn compression_buffer_fits_every_size_and_retains_no_value() {
        for length in [256, 32 << 10, 300] {
            let value = Bytes::from(vec![7; length]);
            let mut packer = ValueCompressor::default();
            packer.add_candidate(&Bytes::new(), &value);

            assert_eq!(packer.pack(&Bytes::new(), &value).unwrap().unpack(), value);
            assert!(SCRATCH.with_borrow(|scratch| scratch.iter().all(|byte| *byte == 0)));
        }
    }

    #[test]
    fn shared_directory_ends_at_the_last_common_slash() {
        let dictionary = CompressionDictionary { key: "/registry/pods/shop/web".into(), value: Bytes::new() };
        for (shared, rest) in
            [("", "x"), ("/", ""), ("/registry/pods/", "shops/web"), ("/registry/pods/shop/", "web")]
        {
            assert_eq!(dictionary.shared_directory_len([shared, rest].concat().as_bytes()), shared.len());
        }
    }
}
