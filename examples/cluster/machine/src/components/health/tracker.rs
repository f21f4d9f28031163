//! Turns successive observations into the beginnings and ends of conditions. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use super::{Condition, Reason};

/// The interval at which a lasting condition is announced again. Events expire after an hour.
const REMINDER_INTERVAL: Duration = Duration::from_mins(55);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The condition has outlasted its grace period.
    Began,
    /// The condition still holds, and a reminder is due.
    Persists,
    Ended,
}

/// A change of a condition that is to be announced.
#[derive(Clone, Debug)]
pub(super) struct Transition {
    pub(super) change: Change,
    pub(super) condition: Condition,
    pub(super) at: Timestamp,
}

/// Remembers the current conditions, and when each one is to be announced.
#[derive(Default)]
pub(super) struct ConditionTracker(BTreeMap<Reason, TrackedCondition>);

struct TrackedCondition {
    condition: Condition,
    next_announcement: Instant,
    is_announced: bool,
}

impl ConditionTracker {
    /// Takes the conditions that hold `now`, which is `at` on the wall clock, and returns the transitions.
    pub(super) fn update(
        &mut self,
        observed: Vec<Condition>,
        now: Instant,
        at: Timestamp,
    ) -> Vec<Transition> {
        let mut by_reason = BTreeMap::new();
        for condition in observed {
            if let Some(reason) = Reason::from_name(&condition.reason) {
                by_reason.insert(reason, condition);
            }
        }

        let mut transitions = self.remove_ended(&by_reason, at);
        let whole_second = Timestamp::from_second(at.as_second()).ok();

        for (reason, condition) in by_reason {
            let tracked = self.0.entry(reason).or_insert_with(|| TrackedCondition {
                condition: Condition { since: whole_second, ..condition.clone() },
                next_announcement: now + reason.row().grace,
                is_announced: false,
            });

            // The cause may change while the condition lasts, but `since` does not.
            tracked.condition.cause = condition.cause;

            if now >= tracked.next_announcement {
                let change = if tracked.is_announced { Change::Persists } else { Change::Began };
                tracked.is_announced = true;
                tracked.next_announcement = now + REMINDER_INTERVAL;
                transitions.push(Transition { change, condition: tracked.condition.clone(), at });
            }
        }

        transitions
    }

    /// Returns the conditions that have outlasted their grace period.
    pub(super) fn announced(&self) -> Vec<Condition> {
        self.0
            .values()
            .filter(|tracked| tracked.is_announced)
            .map(|tracked| tracked.condition.clone())
            .collect()
    }

    /// Forgets the conditions that have ended, and returns a transition for each one that was announced.
    fn remove_ended(&mut self, observed: &BTreeMap<Reason, Condition>, at: Timestamp) -> Vec<Transition> {
        let ended = self.0.extract_if(.., |reason, tracked| {
            // An announced condition that another fault hides has not ended.
            let part = reason.row().part;
            let is_hidden = observed.keys().any(|fault| fault.hidden_parts().contains(&part));
            let lasts = observed.contains_key(reason) || (tracked.is_announced && is_hidden);
            !lasts
        });

        let mut transitions = Vec::new();
        for (_, tracked) in ended {
            if tracked.is_announced {
                transitions.push(Transition { change: Change::Ended, condition: tracked.condition, at });
            }
        }
        transitions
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
