//! Stores an encoded object as its differences from a similar one.
//!
//! A pod differs from its neighbour in a tenth of its bytes. LZ4 with a dictionary, as used for cached JSON,
//! indexes the dictionary anew for each value, and takes longer than encoding the object again.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The sizes of the values that are compressed. Offsets must fit 16 bits.
const COMPRESSED_SIZES: RangeInclusive<usize> = 256..=32 << 10;
/// A delta is at most this fraction of its value.
const MIN_RATIO: usize = 3;
/// A base is replaced once its deltas add up to this multiple of its size, since a closer one makes smaller deltas.
const RENEWAL_FACTOR: usize = 16;
/// The limit for all bases in the process. A single delta keeps its base alive, so without a limit they could
/// add up to a copy of every object.
const MAX_BASE_BYTES: usize = 32 << 20;
const INDEX_BITS: u32 = 11;
/// The distance between the indexed positions of a base.
const INDEX_STEP: usize = 4;
/// The size of an operation's header: the length of the literal, and the offset and length of the copy.
const HEADER_BYTES: usize = 6;

static BASE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A value as a sequence of operations, each of which appends literal bytes and then a range of the base.
#[derive(Debug)]
pub(crate) struct Delta {
    base: Arc<Base>,
    operations: Box<[u8]>,
    length: usize,
}

#[derive(Debug)]
struct Base(Box<[u8]>);

/// Compresses a sequence of values, each against an earlier one.
#[derive(Debug, Default)]
pub(crate) struct DeltaCompressor {
    base: Option<Arc<Base>>,
    /// Positions in the base by the hash of the eight bytes there. Empty until it is needed.
    index: Vec<u16>,
    /// The total size of the deltas that were made from the base.
    output_bytes: usize,
}

impl Delta {
    /// Returns the length of the value.
    pub(crate) fn length(&self) -> usize {
        self.length
    }

    /// Appends the value to `out`.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let mut rest = &*self.operations;
        while let Some((header, tail)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let header = OperationHeader::decode(header);
            let (literal, tail) = tail.split_at(header.literal_length);
            out.extend_from_slice(literal);
            out.extend_from_slice(&self.base.0[header.copy_offset..][..header.copy_length]);
            rest = tail;
        }
    }
}

/// The start of an operation, which its literal bytes follow. Each field is encoded as a little-endian `u16`.
struct OperationHeader {
    literal_length: usize,
    copy_offset: usize,
    copy_length: usize,
}

impl OperationHeader {
    fn decode(bytes: &[u8; HEADER_BYTES]) -> Self {
        Self {
            literal_length: u16::from_le_bytes([bytes[0], bytes[1]]).into(),
            copy_offset: u16::from_le_bytes([bytes[2], bytes[3]]).into(),
            copy_length: u16::from_le_bytes([bytes[4], bytes[5]]).into(),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        // The casts are lossless, because values and bases are within `COMPRESSED_SIZES`.
        let fields = [self.literal_length as u16, self.copy_offset as u16, self.copy_length as u16];
        out.extend_from_slice(fields.map(u16::to_le_bytes).as_flattened());
    }
}

impl Base {
    /// Returns `None` if the bases have reached their limit.
    fn new(value: &[u8]) -> Option<Self> {
        let reserved = BASE_BYTES.try_update(Ordering::Relaxed, Ordering::Relaxed, |total| {
            let total = total + value.len();
            if total <= MAX_BASE_BYTES { Some(total) } else { None }
        });
        reserved.ok().map(|_| Self(value.into()))
    }
}

impl Drop for Base {
    fn drop(&mut self) {
        BASE_BYTES.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

impl DeltaCompressor {
    /// Compresses a value. Returns `None` if it is unlike the base, and makes it the next base in that case.
    pub(crate) fn compress(&mut self, value: &[u8]) -> Option<Delta> {
        if !COMPRESSED_SIZES.contains(&value.len()) {
            return None;
        }
        let delta = self.diff(value);
        self.output_bytes += delta.as_ref().map_or(0, |delta| delta.operations.len());
        if (delta.is_none() || self.output_bytes >= RENEWAL_FACTOR * value.len())
            && let Some(base) = Base::new(value)
        {
            self.set_base(Arc::new(base));
        }
        delta
    }

    /// Continues with the base of an existing delta, so that a changed object shares the base of its neighbours.
    pub(crate) fn follow(&mut self, delta: &Delta) {
        if !self.base.as_ref().is_some_and(|base| Arc::ptr_eq(base, &delta.base)) {
            self.set_base(Arc::clone(&delta.base));
        }
    }

    fn set_base(&mut self, base: Arc<Base>) {
        self.base = Some(base);
        self.output_bytes = 0;
        self.index.clear();
    }

    fn diff(&mut self, value: &[u8]) -> Option<Delta> {
        let base = self.base.as_ref()?;
        if self.index.is_empty() {
            self.index.resize(1 << INDEX_BITS, 0);
            let mut at = 0;
            while let Some(word) = word_at(&base.0, at) {
                self.index[hash(word)] = at as u16;
                at += INDEX_STEP;
            }
        }
        let operations = operations(&base.0, &self.index, value)?.as_slice().into();
        Some(Delta { base: Arc::clone(base), operations, length: value.len() })
    }
}

/// Computes the operations that produce `value`, or returns `None` if they would be too long.
fn operations(base: &[u8], index: &[u16], mut value: &[u8]) -> Option<Vec<u8>> {
    let limit = value.len() / MIN_RATIO;
    let mut out = Vec::with_capacity(limit);
    let mut copied_until = 0;
    while !value.is_empty() {
        let room = limit.checked_sub(out.len() + HEADER_BYTES)?;

        // Without a match, the rest of the value is one literal, and nothing is copied.
        let (literal_length, copy_offset) =
            find_match(base, index, copied_until, value, room).unwrap_or((value.len(), 0));
        if literal_length > room {
            return None;
        }

        let (literal, rest) = value.split_at(literal_length);
        let copy_length = common_prefix(&base[copy_offset..], rest);
        OperationHeader { literal_length, copy_offset, copy_length }.write(&mut out);
        out.extend_from_slice(literal);
        value = &rest[copy_length..];
        copied_until = copy_offset + copy_length;
    }
    Some(out)
}

/// Finds the first position of `value`, up to `last`, from which at least eight bytes are also in the base.
/// Returns it with their offset in the base. `aligned` is the offset at which the previous copy ended.
fn find_match(
    base: &[u8],
    index: &[u16],
    aligned: usize,
    value: &[u8],
    last: usize,
) -> Option<(usize, usize)> {
    for at in 0..=last {
        let word = word_at(value, at)?;
        // Most differences, such as UIDs and times, keep their length.
        if word_at(base, aligned + at) == Some(word) {
            return Some((at, aligned + at));
        }
        let offset = usize::from(index[hash(word)]);
        if word_at(base, offset) == Some(word) {
            // Only some positions are indexed, so the match may begin earlier.
            let before = value[..at].iter().rev().zip(base[..offset].iter().rev());
            let earlier = before.take_while(|(one, other)| one == other).count();
            return Some((at - earlier, offset - earlier));
        }
    }
    None
}

/// Compares in blocks, which the compiler vectorizes, then in words, then in bytes.
fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.as_chunks::<32>().0.iter().zip(other.as_chunks::<32>().0);
    let mut at = 32 * blocks.take_while(|(one, other)| one == other).count();
    while let (Some(one), Some(other)) = (word_at(one, at), word_at(other, at)) {
        if one != other {
            // The words are little-endian, so the lowest differing bit is in the first differing byte.
            return at + (one ^ other).trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    at + one[at..].iter().zip(&other[at..]).take_while(|(one, other)| one == other).count()
}

fn word_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().copied().map(u64::from_le_bytes)
}

/// Fibonacci hashing.
fn hash(word: u64) -> usize {
    (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - INDEX_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delta_reproduces_randomly_edited_values_within_its_size_limit() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut compressor = DeltaCompressor::default();
        let mut deltas = 0;
        for length in [256, 300, 3000, 32 << 10].repeat(8) {
            let alphabet = rng.u8(1..);
            let original = Vec::from_iter((0..length).map(|_| rng.u8(..=alphabet)));
            for _ in 0..30 {
                let mut value = original.clone();
                for _ in 0..rng.usize(..4) {
                    let start = rng.usize(..=value.len());
                    let end = value.len().min(start + rng.usize(..20));
                    value.splice(start..end, Vec::from_iter((0..rng.usize(..20)).map(|_| rng.u8(..))));
                }
                let (Some(delta), mut out) = (compressor.compress(&value), Vec::new()) else { continue };
                delta.write(&mut out);
                assert!(out == value && delta.length() == value.len());
                assert!(delta.operations.len() <= value.len() / MIN_RATIO);
                deltas += 1;
            }
        }
        assert!(deltas > 500, "{deltas}");
    }

    #[test]
    fn delta_base_over_the_memory_limit_is_refused() {
        assert!(Base::new(&vec![0; MAX_BASE_BYTES + 1]).is_none());
        // A dropped base no longer counts.
        assert!((0..5).all(|_| Base::new(&vec![0; MAX_BASE_BYTES / 4]).is_some()));
    }
}
