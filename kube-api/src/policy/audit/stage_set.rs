//! A set of audit stages.

use super::Stage;

/// A set of [`Stage`]s. It is `Copy`, because every audited request carries one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StageSet(u8);

impl StageSet {
    pub(super) const EMPTY: Self = Self(0);

    /// Creates a set that holds only `stage`.
    pub(super) fn of(stage: Stage) -> Self {
        Self(1 << (stage as u8))
    }

    pub(super) fn contains(self, stage: Stage) -> bool {
        self.0 & Self::of(stage).0 != 0
    }

    pub(super) fn insert(&mut self, stage: Stage) {
        self.0 |= Self::of(stage).0;
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
