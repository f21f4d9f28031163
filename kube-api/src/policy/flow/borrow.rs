//! Seat borrowing between priority levels.

use super::demand::SeatDemandStats;

/// The decay factor of smoothed demand per adjustment period. The half-life is five minutes.
const SMOOTHING_COEFFICIENT: f64 = 0.977;
/// The minimum seat target of a priority level, so that an idle priority level still gets some of the unused seats.
const MIN_TARGET: f64 = 0.001;
/// The number of times that [`allocate_seats`] halves its search interval.
const BISECTION_STEPS: usize = 64;

/// A priority level's seat bounds and demand: the input of seat allocation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct PriorityLevelSeatDemand {
    /// The priority level's nominal share of the server's seats.
    pub(super) nominal: u32,
    /// The seats that the priority level never lends.
    pub(super) lower: u32,
    /// The nominal seats plus the borrowing limit.
    pub(super) upper: u32,
    pub(super) demand: SeatDemandStats,
    /// The smoothed seat demand, in which old peaks have decayed.
    pub(super) smoothed: f64,
}

/// Computes a priority level's nominal seats from its shares. Rounds up so that each level gets a seat, so
/// the sum may slightly exceed `total`.
pub(super) fn nominal_seats(total: u32, shares: u32, total_shares: u64) -> u32 {
    let part = (u64::from(total) * u64::from(shares)).div_ceil(total_shares.max(1));
    u32::try_from(part).unwrap_or(u32::MAX)
}

/// Returns a percentage of a value, rounded to the nearest integer.
pub(super) fn percent_of(value: u32, percent: u32) -> u32 {
    let part = (u64::from(value) * u64::from(percent) + 50) / 100;
    u32::try_from(part).unwrap_or(u32::MAX)
}

/// Updates the smoothed demand with the statistics of the last period.
pub(super) fn smooth(previous: f64, demand: SeatDemandStats) -> f64 {
    let envelope = demand.average + demand.deviation;
    envelope.max(SMOOTHING_COEFFICIENT * previous + (1.0 - SMOOTHING_COEFFICIENT) * envelope)
}

impl PriorityLevelSeatDemand {
    /// Returns the seats that the priority level keeps: its peak demand, clamped between `lower` and `nominal`.
    fn min_seats(&self) -> f64 {
        f64::from(self.nominal).min(self.demand.max).max(self.lower.into())
    }

    fn target(&self) -> f64 {
        self.smoothed.max(self.min_seats()).max(MIN_TARGET)
    }

    fn seats_at(&self, proportion: f64) -> f64 {
        (self.target() * proportion).max(self.min_seats()).min(f64::from(self.upper).max(self.min_seats()))
    }
}

/// Allocates all seats, giving each priority level the same proportion of its seat target, within its lower
/// and upper bounds.
pub(super) fn allocate_seats(total: u32, claims: &[PriorityLevelSeatDemand]) -> Vec<u32> {
    let total = f64::from(total);

    // The allocated seats only grow with the proportion, so bisection finds the one that uses all of them. At the
    // initial upper bound, even the smallest target amounts to all seats.
    let mut low = 0.0;
    let mut high = total / MIN_TARGET;
    for _ in 0..BISECTION_STEPS {
        let middle = f64::midpoint(low, high);
        let allocated: f64 = claims.iter().map(|claim| claim.seats_at(middle)).sum();
        if allocated < total {
            low = middle;
        } else {
            high = middle;
        }
    }

    claims.iter().map(|claim| claim.seats_at(high).round() as u32).collect()
}
