//! Decides when an interner sweeps out its unused entries.

/// Triggers a sweep once an interner has grown by a quarter since the last sweep.
#[derive(Debug, Default)]
pub(super) struct SweepThreshold {
    threshold: usize,
}

impl SweepThreshold {
    /// The size below which sweeping is not worthwhile.
    pub(super) const MIN_SIZE: usize = 256;

    /// Whether an interner of this size should be swept.
    pub(super) fn is_due(&self, size: usize) -> bool {
        size >= self.threshold.max(Self::MIN_SIZE)
    }

    /// Sets the next threshold from the number of entries that remain after a sweep.
    pub(super) fn reset(&mut self, remaining: usize) {
        self.threshold = remaining + remaining / 4;
    }
}
