//! Dictionary compression of values against similar earlier values. Most values come from the same few
//! clients, and would hardly compress by themselves.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use lz4_flex::block::{compress_with_dict, decompress_with_dict};

/// The value sizes that are compressed. Smaller values gain nothing, and larger ones would hold a lock for
/// too long.
const PACKED_SIZES: RangeInclusive<usize> = 256..=32 << 10;
/// The maximum number of candidate dictionaries.
const MAX_DICTIONARIES: usize = 64;
/// Once a dictionary's total compressed output reaches this multiple of the next value's size, that value
/// becomes an additional dictionary. It may compress better, and trying costs comparatively little.
const RENEWAL_FACTOR: usize = 16;

/// Compresses values in memory using similar earlier values as LZ4 dictionaries, as
/// [`Config::pack`](crate::Config::pack) does; meant for caches in front of a store. It retains at most 64 values of up
/// to 32 KiB.
///
/// ```
/// let (mut packer, text) = (kube_store::ValueCompressor::default(), "and so on ".repeat(100));
/// let [first, second] = [1, 2].map(|number| format!("{number} {text}").into());
/// assert!(packer.pack(&"/notes/1".into(), &first).is_none());
/// assert_eq!(packer.pack(&"/notes/2".into(), &second).unwrap().unpack(), second);
/// ```
#[doc(alias = "Compressor")]
#[derive(Debug, Default)]
pub struct ValueCompressor {
    /// The candidate dictionaries, each with the compressed bytes it has produced since a newer one was tried.
    dictionaries: VecDeque<(Arc<CompressionDictionary>, usize)>,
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
        // Consider only dictionaries of similar size, so that a value never keeps much more memory alive than
        // its own size.
        let distance = |dictionary: &CompressionDictionary| dictionary.value.len().abs_diff(value.len());
        let candidates =
            self.dictionaries.iter_mut().filter(|(dictionary, _)| distance(dictionary) <= value.len() / 4);
        if let Some((dictionary, output_bytes)) = candidates.max_by_key(|(dictionary, _)| {
            (dictionary.shared_directory_len(key), Reverse(distance(dictionary)))
        }) {
            if *output_bytes >= RENEWAL_FACTOR * value.len() {
                *output_bytes = 0;
            } else if let Some(packed) = dictionary.pack(value) {
                *output_bytes += packed.bytes.len();
                return Some(packed);
            }
        }
        if self.dictionaries.len() == MAX_DICTIONARIES {
            self.dictionaries.pop_front();
        }
        self.dictionaries
            .push_back((Arc::new(CompressionDictionary { key: key.clone(), value: value.clone() }), 0));
        None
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
        let packed = compress_with_dict(value, &self.value);
        let length = value.len().try_into().ok()?;
        let is_good = packed.len() <= value.len() / 3 && self.unpack(&packed, length) == value;
        is_good.then(|| CompressedValue {
            bytes: Bytes::copy_from_slice(&packed),
            dictionary: Arc::clone(self),
            length,
        })
    }

    /// Returns the length of the leading path segments that `key` shares with the dictionary's key.
    fn shared_directory_len(&self, key: &[u8]) -> usize {
        // This runs for every candidate, so most bytes are compared eight at a time.
        let words = self.key.as_chunks::<8>().0.iter().zip(key.as_chunks::<8>().0);
        let equal = 8 * words.take_while(|(a, b)| a == b).count();
        let equal = equal + self.key[equal..].iter().zip(&key[equal..]).take_while(|(a, b)| a == b).count();
        key[..equal].iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
