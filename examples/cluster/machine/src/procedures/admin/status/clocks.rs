//! Compares the machines' clocks. Does no I/O.

use jiff::{SignedDuration, Timestamp};

pub(super) const MAX_SKEW_SECONDS: i64 = 5;

/// The range by which a clock is ahead of this machine's. A slow answer widens it, and so never looks like skew.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockOffset {
    min: SignedDuration,
    max: SignedDuration,
}

impl ClockOffset {
    pub(super) fn measure(sent: Timestamp, remote: Timestamp, received: Timestamp) -> Self {
        Self { min: remote.duration_since(received), max: remote.duration_since(sent) }
    }

    /// Returns the median, so that one wrong clock is one fault even if it is this machine's. Of two middle
    /// values, the one closer to this machine's wins.
    pub(super) fn median(offsets: impl Iterator<Item = Self>) -> Option<Self> {
        let mut offsets: Vec<_> = offsets.collect();
        if offsets.is_empty() {
            return None;
        }
        offsets.sort_by_key(|offset| offset.max);

        let lower = offsets[(offsets.len() - 1) / 2];
        let upper = offsets[offsets.len() / 2];
        Some(std::cmp::min_by_key(lower, upper, |offset| offset.max.abs()))
    }

    /// Returns the seconds by which this clock is certainly ahead of `reference`. Negative if it is behind.
    pub(super) fn seconds_ahead_of(self, reference: Self) -> i64 {
        let ahead = (self.min - reference.max).as_secs().max(0);
        let behind = (reference.min - self.max).as_secs().max(0);
        ahead - behind
    }
}

/// Describes a clock that is `seconds` ahead of the others, or returns `None` if that is within the limit.
pub(super) fn describe_skew(seconds: i64) -> Option<String> {
    let skew = seconds.abs();
    if skew <= MAX_SKEW_SECONDS {
        return None;
    }

    let direction = if seconds > 0 { "ahead of" } else { "behind" };
    Some(format!("the clock is {skew} s {direction} the other machines'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each answer has the remote time and the time of its arrival, in seconds since the request.
    #[track_caller]
    fn check(answers: &[(i64, i64)], expected: &[i64]) {
        let at = |second| Timestamp::from_second(second).unwrap();
        let offsets = answers.iter().map(|(remote, end)| ClockOffset::measure(at(0), at(*remote), at(*end)));
        let median = ClockOffset::median(offsets.clone()).unwrap();
        assert_eq!(Vec::from_iter(offsets.map(|offset| offset.seconds_ahead_of(median))), expected);
    }

    #[test]
    fn clock_skew_is_attributed_to_minority() {
        check(&[(0, 0), (60, 0)], &[0, 60]);
        check(&[(0, 0), (-60, 0)], &[0, -60]);
        check(&[(0, 0), (60, 0), (60, 0)], &[-60, 0, 0]);
    }

    #[test]
    fn slow_answer_is_no_clock_skew() {
        check(&[(0, 0), (9, 9), (0, 9)], &[0, 0, 0]);
    }
}
