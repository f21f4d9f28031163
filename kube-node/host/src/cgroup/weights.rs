//! CPU weights, on the scale of either version.

use super::Hierarchies;

/// Version 2's weight (1 to 10000) for version 1's shares (2 to 262144), as a kubelet converts them.
pub fn weight(shares: u64) -> u64 {
    1 + (shares.clamp(2, 262_144) - 2) * 9999 / 262_142
}

/// The middle of the shares that have this weight.
fn shares(weight: u64) -> u64 {
    2 + (weight.clamp(1, 10_000) * 2 - 1) * 262_142 / (2 * 9999)
}

impl Hierarchies {
    /// A group's weight on version 1's scale.
    pub fn shares(&self, group: &str) -> Option<u64> {
        let number = |file| self.text("cpu", group, file).trim().parse().ok();
        if self.is_unified() { number("cpu.weight").map(shares) } else { number("cpu.shares") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weight_survives_the_way_to_shares_and_back() {
        assert_eq!([2, 102, 1024, 262_144].map(weight), [1, 4, 39, 10_000]);
        assert!((1..=10_000).all(|one| weight(shares(one)) == one));
    }
}
