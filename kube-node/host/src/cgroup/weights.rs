//! Conversion between cgroup v1 CPU shares and cgroup v2 CPU weights.

use super::CgroupHierarchies;

const MIN_SHARES: u64 = 2;
const MAX_SHARES: u64 = 262_144;
const SHARES_SPAN: u64 = MAX_SHARES - MIN_SHARES;

const MIN_WEIGHT: u64 = 1;
const MAX_WEIGHT: u64 = 10_000;
const WEIGHT_SPAN: u64 = MAX_WEIGHT - MIN_WEIGHT;

/// Converts cgroup v1 CPU shares (2 to 262144) to a cgroup v2 weight (1 to 10000), as the kubelet does.
pub fn shares_to_weight(shares: u64) -> u64 {
    let offset = shares.clamp(MIN_SHARES, MAX_SHARES) - MIN_SHARES;
    MIN_WEIGHT + offset * WEIGHT_SPAN / SHARES_SPAN
}

/// Converts a CPU weight to the midpoint of the range of shares that map to it.
fn shares(weight: u64) -> u64 {
    let offset = weight.clamp(MIN_WEIGHT, MAX_WEIGHT) - MIN_WEIGHT;
    // The midpoint is at `offset + 1/2`, so count in halves to stay with integers.
    MIN_SHARES + (2 * offset + 1) * SHARES_SPAN / (2 * WEIGHT_SPAN)
}

impl CgroupHierarchies {
    /// Returns a cgroup's CPU weight as cgroup v1 shares.
    pub fn shares(&self, group: &str) -> Option<u64> {
        if self.is_unified() {
            self.read_number("cpu", group, "cpu.weight").map(shares)
        } else {
            self.read_number("cpu", group, "cpu.shares")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_weight_round_trips_through_shares() {
        assert_eq!([2, 102, 1024, 262_144].map(shares_to_weight), [1, 4, 39, 10_000]);
        assert!((1..=10_000).all(|one| shares_to_weight(shares(one)) == one));
    }
}
