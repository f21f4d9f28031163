//! Who lends places to whom.

use super::demand::Seen;

/// How much of the earlier demand is remembered each time: half of it after five minutes.
const MEMORY: f64 = 0.977;
/// A level that wants nothing gets a little of what nobody wants.
const LEAST: f64 = 0.001;

/// What a level may have, and what it could use.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Claim {
    /// Its share of the server's places.
    pub(super) nominal: u32,
    /// What it never lends.
    pub(super) lower: u32,
    /// With all that it may borrow.
    pub(super) upper: u32,
    pub(super) seen: Seen,
    /// Its demand without peaks that are long over.
    pub(super) smoothed: f64,
}

/// The places of levels by their shares. Rounded up, so that each has one; together they may be a few more than there are.
pub(super) fn nominal(total: u32, shares: u32, all: u64) -> u32 {
    let part = (u64::from(total) * u64::from(shares)).div_ceil(all.max(1));
    u32::try_from(part).unwrap_or(u32::MAX)
}

/// A part of a number, in percent.
pub(super) fn percent(of: u32, percent: u32) -> u32 {
    let part = (u64::from(of) * u64::from(percent) + 50) / 100;
    u32::try_from(part).unwrap_or(u32::MAX)
}

/// Remembers a demand.
pub(super) fn smooth(before: f64, seen: Seen) -> f64 {
    let envelope = seen.average + seen.deviation;
    envelope.max(MEMORY * before + (1.0 - MEMORY) * envelope)
}

impl Claim {
    /// What it keeps as long as it uses it.
    fn least(&self) -> f64 {
        f64::from(self.nominal).min(self.seen.highest).max(self.lower.into())
    }

    fn target(&self) -> f64 {
        self.smoothed.max(self.least()).max(LEAST)
    }

    fn at(&self, proportion: f64) -> f64 {
        (self.target() * proportion).max(self.least()).min(f64::from(self.upper).max(self.least()))
    }
}

/// Gives every level the same proportion of what it wants, within what it may have, so that all places are given away.
pub(super) fn share(total: u32, claims: &[Claim]) -> Vec<u32> {
    let total = f64::from(total);
    let sum = |proportion: f64| claims.iter().map(|claim| claim.at(proportion)).sum::<f64>();
    let mut bounds = (0.0, total / LEAST);
    for _ in 0..64 {
        let middle = f64::midpoint(bounds.0, bounds.1);
        if sum(middle) < total { bounds.0 = middle } else { bounds.1 = middle }
    }
    claims.iter().map(|claim| claim.at(bounds.1).round() as u32).collect()
}
