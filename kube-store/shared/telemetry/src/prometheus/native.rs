//! The exponential buckets of a native histogram.

use parking_lot::Mutex;
use prometheus_client::encoding::{MetricEncoder, NativeHistogram, NativeHistogramBuckets, NoLabelSet};

/// The resolution: 2^3 buckets per power of two, the coarsest whose growth factor is below upstream's 1.1.
pub(crate) const SCHEMA: i32 = 3;
const BUCKETS_PER_POWER_OF_TWO: f64 = (1 << SCHEMA) as f64;
/// The upper bound of the zero bucket, 2^-128, as in Go's client.
pub(crate) const ZERO_THRESHOLD: f64 = 2.938_735_877_055_719e-39;
/// The highest index, that of 2^64. Its negative is the lowest, which bounds the number of buckets.
const MAX_INDEX: f64 = 512.0;
/// The index that stands for the zero bucket.
const ZERO_INDEX: f64 = -MAX_INDEX - 1.0;
const COUNT_BITS: u32 = 48;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

/// The populated buckets of a native histogram, in ascending order.
#[derive(Debug, Default)]
pub struct NativeBuckets(Mutex<Vec<Bucket>>);

// Like the atomic counts beside them, the buckets are valid after a panic.
impl std::panic::RefUnwindSafe for NativeBuckets {}

/// A bucket in eight bytes: its position in the upper bits, and its count in the lower [`COUNT_BITS`].
#[derive(Debug, Clone, Copy)]
struct Bucket(u64);

/// The buckets in the form in which Prometheus receives them.
#[derive(Default)]
pub(crate) struct SparseBuckets {
    pub(crate) zero_count: u64,
    /// Runs of adjacent buckets, each as its gap from the previous run and its length.
    pub(crate) spans: Vec<(i32, u32)>,
    /// Each bucket's count minus that of the previous bucket.
    pub(crate) deltas: Vec<i64>,
}

impl NativeBuckets {
    /// Counts an observation. A negative one counts as zero.
    pub fn observe(&self, value: f64) {
        let index = if value > ZERO_THRESHOLD {
            // Rounding up puts a value that equals a bound into the bucket that ends there.
            (value.log2() * BUCKETS_PER_POWER_OF_TWO).ceil().clamp(-MAX_INDEX, MAX_INDEX)
        } else {
            ZERO_INDEX
        };
        self.add((index - ZERO_INDEX) as u64, 1);
    }

    /// Adds the counts of `other`.
    pub fn merge(&self, other: &Self) {
        // With a copy, the two locks are never held together.
        let buckets = other.0.lock().clone();
        for bucket in buckets {
            self.add(bucket.position(), bucket.count());
        }
    }

    fn add(&self, position: u64, count: u64) {
        let mut buckets = self.0.lock();
        match buckets.binary_search_by_key(&position, |bucket| bucket.position()) {
            Ok(found) => buckets[found].0 += count,
            Err(gap) => buckets.insert(gap, Bucket::new(position, count)),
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
        let mut span_end = 0;
        let mut previous_count = 0;

        for bucket in self.0.lock().iter() {
            if bucket.position() == 0 {
                sparse.zero_count = bucket.count();
                continue;
            }

            let index = bucket.position() as i32 + ZERO_INDEX as i32;
            match sparse.spans.last_mut() {
                Some((_, length)) if index == span_end => *length += 1,
                _ => sparse.spans.push((index - span_end, 1)),
            }
            span_end = index + 1;

            let count = bucket.count().cast_signed();
            sparse.deltas.push(count - previous_count);
            previous_count = count;
        }
        sparse
    }
}

impl Bucket {
    fn new(position: u64, count: u64) -> Self {
        Self((position << COUNT_BITS) | count)
    }

    /// Returns the distance from the zero bucket.
    fn position(self) -> u64 {
        self.0 >> COUNT_BITS
    }

    fn count(self) -> u64 {
        self.0 & COUNT_MASK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_buckets_include_their_upper_bound() {
        let buckets = NativeBuckets::default();
        let merged = NativeBuckets::default();
        for value in [2.0, 1.0, 0.99, 1.01, 0.5, 0.0, -1.0, f64::NAN, f64::INFINITY] {
            buckets.observe(value);
        }
        merged.merge(&buckets);
        let sparse = merged.snapshot();
        assert_eq!(sparse.zero_count, 3);
        // The indexes are -8, 0, 1, 8 and 512.
        assert_eq!(sparse.spans, [(-8, 1), (7, 2), (6, 1), (503, 1)]);
        assert_eq!(sparse.deltas, [1, 1, -1, 0, 0]);
    }
}
