//! A set of NUMA nodes.

use serde::{Deserialize, Serialize};

/// NUMA nodes as a bit mask. IDs above 63 are left out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct NodeSet(u64);

impl FromIterator<u32> for NodeSet {
    fn from_iter<I: IntoIterator<Item = u32>>(ids: I) -> Self {
        Self(ids.into_iter().filter_map(|id| 1_u64.checked_shl(id)).fold(0, |mask, bit| mask | bit))
    }
}

impl NodeSet {
    pub(crate) fn ids(self) -> impl Iterator<Item = u32> {
        (0..self.0.bit_width()).filter(move |id| (self.0 >> id) & 1 == 1)
    }

    pub(crate) fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(crate) fn intersects(self, other: Self) -> bool {
        !self.intersection(other).is_empty()
    }

    /// Returns the non-empty subsets, narrowest first, and among those the ones with the lowest IDs.
    pub(crate) fn subsets(self) -> Vec<Self> {
        let mut subsets = Vec::new();
        let mut mask = self.0;
        while mask != 0 {
            subsets.push(Self(mask));
            // This counts down in only the bits of the set, and so visits each subset once.
            mask = (mask - 1) & self.0;
        }
        subsets.sort_unstable_by_key(|subset| (subset.len(), *subset));
        subsets
    }
}
