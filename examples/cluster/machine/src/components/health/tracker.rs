//! Turns successive observations into the beginnings and ends of conditions. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use super::{Condition, Reason};

/// The interval at which a lasting condition is announced again. Events expire after an hour.
const REMINDER_INTERVAL: Duration = Duration::from_secs(55 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Began,
    Persists,
    Ended,
}

#[derive(Clone, Debug)]
pub(super) struct Transition {
    pub(super) change: Change,
    pub(super) condition: Condition,
    pub(super) at: Timestamp,
}

#[derive(Default)]
pub(super) struct ConditionTracker(BTreeMap<Reason, TrackedCondition>);

struct TrackedCondition {
    condition: Condition,
    next_announcement: Instant,
    is_announced: bool,
}

impl ConditionTracker {
    /// Takes the conditions that hold `now`, which is `at` on the wall clock.
    pub(super) fn update(
        &mut self,
        observed: Vec<Condition>,
        now: Instant,
        at: Timestamp,
    ) -> Vec<Transition> {
        let by_reason = |condition: Condition| Some((Reason::from_name(&condition.reason)?, condition));
        let observed = BTreeMap::from_iter(observed.into_iter().filter_map(by_reason));
        let mut changes = self.remove_ended(&observed);

        for (reason, condition) in observed {
            let tracked = self.0.entry(reason).or_insert_with(|| TrackedCondition {
                condition: Condition {
                    since: Timestamp::from_second(at.as_second()).ok(),
                    ..condition.clone()
                },
                next_announcement: now + reason.row().grace,
                is_announced: false,
            });
            tracked.condition.cause = condition.cause;

            if now >= tracked.next_announcement {
                let change = if tracked.is_announced { Change::Persists } else { Change::Began };
                tracked.is_announced = true;
                tracked.next_announcement = now + REMINDER_INTERVAL;
                changes.push((change, tracked.condition.clone()));
            }
        }

        changes.into_iter().map(|(change, condition)| Transition { change, condition, at }).collect()
    }

    /// Returns the conditions that have outlasted their grace period.
    pub(super) fn announced(&self) -> Vec<Condition> {
        self.0
            .values()
            .filter(|tracked| tracked.is_announced)
            .map(|tracked| tracked.condition.clone())
            .collect()
    }

    /// A condition that another fault hides has not ended.
    fn remove_ended(&mut self, observed: &BTreeMap<Reason, Condition>) -> Vec<(Change, Condition)> {
        let is_hidden = |part: &str| observed.keys().any(|reason| reason.hidden_parts().contains(&part));
        let mut ended = Vec::new();

        self.0.retain(|reason, tracked| {
            let lasts =
                observed.contains_key(reason) || (tracked.is_announced && is_hidden(reason.row().part));
            ended
                .extend((!lasts && tracked.is_announced).then(|| (Change::Ended, tracked.condition.clone())));
            lasts
        });
        ended
    }
}

#[cfg(test)]
mod tests {
    use Change::{Began, Ended, Persists};
    use Reason::{ApiServerUnreachable, DiskFull, DiskPressure};

    use super::*;

    /// Each step is a time in seconds, the faults at that time, and the expected transitions.
    fn check(steps: &[(u64, &[Reason], &[Change])]) {
        let mut tracker = ConditionTracker::default();
        let start = Instant::now();
        for (second, faults, expected) in steps {
            let observed = faults.iter().map(|reason| reason.because(second.to_string())).collect();
            let found = tracker.update(observed, start + Duration::from_secs(*second), Timestamp::UNIX_EPOCH);
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.change)), *expected, "at {second} s");
        }
    }

    #[test]
    fn condition_is_announced_once_then_hourly_until_it_ends() {
        check(&[
            (0, &[DiskFull], &[Began]),
            (10, &[DiskFull], &[]),
            (3600, &[DiskFull], &[Persists]),
            (3610, &[], &[Ended]),
            (3620, &[], &[]),
        ]);
    }

    #[test]
    fn fault_within_grace_period_is_not_announced() {
        check(&[
            (0, &[ApiServerUnreachable], &[]),
            (50, &[], &[]),
            (60, &[ApiServerUnreachable], &[]),
            (120, &[ApiServerUnreachable], &[Began]),
        ]);
    }

    #[test]
    fn condition_does_not_end_while_it_cannot_be_observed() {
        check(&[(0, &[DiskPressure], &[Began]), (10, &[ApiServerUnreachable], &[]), (20, &[], &[Ended])]);
    }
}
