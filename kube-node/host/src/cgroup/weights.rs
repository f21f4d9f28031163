//! Conversion between cgroup v1 CPU shares and cgroup v2 CPU weights.

use super::CgroupHierarchies;

/// Converts cgroup v1 CPU shares (2 to 262144) to a cgroup v2 weight (1 to 10000), as the kubelet does.
pub fn shares_to_weight(shares: u64) -> u64 {
    1 + (shares.clamp(2, 262_144) - 2) * 9999 / 262_142
}

/// Converts a CPU weight to the midpoint of the range of shares that map to it.
fn shares(weight: u64) -> u64 {
    2 + (weight.clamp(1, 10_000) * 2 - 1) * 262_142 / (2 * 9999)
}

impl CgroupHierarchies {
    /// Returns a cgroup's CPU weight as cgroup v1 shares.
    pub fn shares(&self, group: &str) -> Option<u64> {
        let number = |file| self.read_file("cpu", group, file).trim().parse().ok();
        if self.is_unified() { number("cpu.weight").map(shares) } else { number("cpu.shares") }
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
