//! The exponential buckets of a native histogram.

use parking_lot::Mutex;
use prometheus_client::encoding::{MetricEncoder, NativeHistogram, NativeHistogramBuckets, NoLabelSet};

/// The resolution: 2^3 buckets per power of two, the coarsest whose growth factor is below upstream's 1.1.
pub(crate) const SCHEMA: i32 = 3;
/// The upper bound of the zero bucket, 2^-128, as in Go's client.
pub(crate) const ZERO_THRESHOLD: f64 = 2.938_735_877_055_719e-39;
/// The highest index, that of 2^64. Its negative is the lowest, which bounds the number of buckets.
const MAX_INDEX: f64 = 512.0;
/// The index that stands for the zero bucket.
const ZERO_INDEX: f64 = -MAX_INDEX - 1.0;
const COUNT_BITS: u32 = 48;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

/// The populated buckets in ascending order. Each has its distance from the zero bucket in the upper bits and its
/// count in the lower ones.
#[derive(Debug, Default)]
pub struct NativeBuckets(Mutex<Vec<u64>>);

// Like the atomic counts beside them, the buckets are valid after a panic.
impl std::panic::RefUnwindSafe for NativeBuckets {}

impl NativeBuckets {
    /// Counts an observation. A negative one counts as zero.
    pub fn observe(&self, value: f64) {
        let index = match value > ZERO_THRESHOLD {
            true => (value.log2() * f64::from(1_u8 << SCHEMA)).ceil().clamp(-MAX_INDEX, MAX_INDEX),
            false => ZERO_INDEX,
        };
        self.add((index - ZERO_INDEX) as u64, 1);
    }

    /// Adds the counts of `other`.
    pub fn merge(&self, other: &Self) {
        let buckets = other.0.lock().clone();
        buckets.into_iter().for_each(|bucket| self.add(bucket >> COUNT_BITS, bucket & COUNT_MASK));
    }

    fn add(&self, position: u64, count: u64) {
        let mut buckets = self.0.lock();
        match buckets.binary_search_by_key(&position, |bucket| bucket >> COUNT_BITS) {
            Ok(at) => buckets[at] += count,
            Err(at) => buckets.insert(at, (position << COUNT_BITS) | count),
        }
    }

    /// Encodes a histogram with these buckets and the `classic` ones, each an upper bound and its own count.
    pub fn encode(
        &self,
        mut encoder: MetricEncoder<'_>,
        sum: f64,
        classic: &[(f64, u64)],
    ) -> std::fmt::Result {
        let sparse = self.snapshot();
        let native = NativeHistogram {
            schema: SCHEMA,
            zero_threshold: ZERO_THRESHOLD,
            zero_count: sparse.zero_count,
            negative: NativeHistogramBuckets { spans: &[], deltas: &[] },
            positive: NativeHistogramBuckets { spans: &sparse.spans, deltas: &sparse.deltas },
            created: None,
        };
        let count = classic.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram_with_native::<NoLabelSet>(sum, count, classic, None, native)
    }

    pub(crate) fn snapshot(&self) -> SparseBuckets {
        let mut sparse = SparseBuckets::default();
        let mut end = 0;
        let mut previous = 0;
        for bucket in self.0.lock().iter() {
            let index = (bucket >> COUNT_BITS) as i32 + ZERO_INDEX as i32;
            let count = bucket & COUNT_MASK;
            if index == ZERO_INDEX as i32 {
                sparse.zero_count = count;
                continue;
            }
            match sparse.spans.last_mut() {
                Some((_, length)) if index == end => *length += 1,
                _ => sparse.spans.push((index - end, 1)),
            }
            sparse.deltas.push(count.cast_signed() - previous);
            end = index + 1;
            previous = count.cast_signed();
        }
        sparse
    }
}

#[derive(Default)]
pub(crate) struct SparseBuckets {
    pub(crate) zero_count: u64,
    /// Runs of adjacent buckets, each as its gap from the previous run and its length.
    pub(crate) spans: Vec<(i32, u32)>,
    /// Each bucket's count minus that of the previous bucket.
    pub(crate) deltas: Vec<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_buckets_include_their_upper_bound() {
        let buckets = NativeBuckets::default();
        let merged = NativeBuckets::default();
        [2.0, 1.0, 0.99, 1.01, 0.5, 0.0, -1.0, f64::NAN, f64::INFINITY]
            .into_iter()
            .for_each(|it| buckets.observe(it));
        merged.merge(&buckets);
        let sparse = merged.snapshot();
        assert_eq!(sparse.zero_count, 3);
        // The indexes are -8, 0, 1, 8 and 512.
        assert_eq!(sparse.spans, [(-8, 1), (7, 2), (6, 1), (503, 1)]);
        assert_eq!(sparse.deltas, [1, 1, -1, 0, 0]);
    }
}
