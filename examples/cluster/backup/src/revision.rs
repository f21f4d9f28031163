use jiff::Timestamp;
use kube_store::Revision;

/// Exceeds the number of writes that a store can have missed.
const FALLBACK_BUMP: u64 = 1_000_000_000;

/// Returns the amount by which a restore or a recovery raises the revision `current`.
///
/// The new revision is the time in Unix microseconds, which grows faster than any store writes. Adding the time
/// instead would leave an old backup below a cluster that has been restored twice.
pub fn revision_bump(current: Revision, now: Timestamp) -> u64 {
    let target = now.as_microsecond();
    let is_clock_plausible = target > current && target.unsigned_abs() > FALLBACK_BUMP;
    if is_clock_plausible { target.abs_diff(current) } else { FALLBACK_BUMP }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_of_old_backup_exceeds_that_of_later_restores() {
        let restore = |current: Revision, second| {
            current.saturating_add_unsigned(revision_bump(current, Timestamp::from_second(second).unwrap()))
        };
        let now = 1_800_000_000;
        let latest = restore(restore(500, now) + 9000, now + 1) + 9000;

        assert!(restore(500, now + 2) > latest);
        assert!(restore(500, now) > 100 * now * 1000, "earlier releases added the time in milliseconds");
        assert!(restore(latest, 0) > latest && restore(500, 1) > 1_000_000_000, "the clock was reset");
    }
}
