//! The exponential buckets of a native histogram.
//!
//! A metrics page is the concatenated text of several encoders, and the text format has no native histograms. So while
//! a page is rendered for conversion to protobuf, each histogram continues after its `+Inf` bucket with its native
//! buckets, whose `le` is their index. The protobuf encoder of `prometheus-client` would not cover the other encoders.

use std::cell::Cell;

use parking_lot::Mutex;

/// The resolution: 2^3 buckets per power of two, the coarsest whose growth factor is below upstream's 1.1.
pub(crate) const SCHEMA: i64 = 3;
/// The upper bound of the zero bucket, 2^-128, as in Go's client.
pub(crate) const ZERO_THRESHOLD: f64 = 2.938_735_877_055_719e-39;
/// The highest index, that of 2^64. Its negative is the lowest, which bounds the number of buckets.
const MAX_INDEX: f64 = 512.0;
/// The index that stands for the zero bucket.
const ZERO_INDEX: f64 = -MAX_INDEX - 1.0;
const COUNT_BITS: u32 = 48;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

thread_local! {
    static IS_EXPOSED: Cell<bool> = const { Cell::new(false) };
}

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

    /// Returns the indexes and counts to append to the classic buckets, beginning with the zero bucket. They are empty
    /// unless the page is being rendered for protobuf.
    pub fn exposed(&self) -> Vec<(f64, u64)> {
        if !IS_EXPOSED.get() {
            return Vec::new();
        }
        let unpack = |bucket: &u64| ((bucket >> COUNT_BITS) as f64 + ZERO_INDEX, bucket & COUNT_MASK);
        let mut buckets = Vec::from_iter(self.0.lock().iter().map(unpack));
        if buckets.first().is_none_or(|(index, _)| *index > ZERO_INDEX) {
            buckets.insert(0, (ZERO_INDEX, 0));
        }
        buckets
    }
}

/// Renders a page whose histograms include their native buckets.
pub(crate) fn with_native_buckets(render: impl FnOnce() -> String) -> String {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            IS_EXPOSED.set(false);
        }
    }
    let _reset = Reset;
    IS_EXPOSED.set(true);
    render()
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
        with_native_buckets(|| {
            let expected = [(ZERO_INDEX, 3), (-8.0, 1), (0.0, 2), (1.0, 1), (8.0, 1), (MAX_INDEX, 1)];
            assert_eq!(merged.exposed(), expected);
            String::new()
        });
        assert!(merged.exposed().is_empty());
    }
}
