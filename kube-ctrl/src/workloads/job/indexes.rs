//! Sets of Job completion indexes, in the interval format of the status, such as `0,2-4`.

use std::fmt;

/// A set of completion indexes, stored as intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CompletionIndexes {
    /// The intervals, sorted, with no two overlapping or adjacent.
    intervals: Vec<Interval>,
}

impl CompletionIndexes {
    /// Parses indexes from a Job's status or success policy, ignoring invalid entries and indexes at or above
    /// `completions`.
    pub(super) fn parse(text: &str, completions: i32) -> Self {
        let intervals = text.split(',').filter_map(|entry| Interval::parse(entry, completions));
        Self::from_intervals(intervals.collect())
    }

    /// Returns this set with more indexes added.
    pub(super) fn with(&self, more: impl IntoIterator<Item = i32>) -> Self {
        let more = more.into_iter().map(|index| Interval { first: index, last: index });
        Self::from_intervals(self.intervals.iter().copied().chain(more).collect())
    }

    /// Returns the union of two index sets.
    pub(super) fn union(&self, other: &Self) -> Self {
        Self::from_intervals(self.intervals.iter().chain(&other.intervals).copied().collect())
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        let position = self.intervals.partition_point(|interval| interval.last < index);
        self.intervals.get(position).is_some_and(|interval| interval.first <= index)
    }

    pub(super) fn len(&self) -> i32 {
        self.intervals.iter().map(|interval| interval.len()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    /// Returns the indexes below `completions` that are not in the set, in ascending order.
    pub(super) fn missing(&self, completions: i32) -> impl Iterator<Item = i32> {
        // There is a gap before each interval, and one after the last.
        let gap_starts = [0].into_iter().chain(self.intervals.iter().map(|interval| interval.last + 1));
        let gap_ends = self.intervals.iter().map(|interval| interval.first).chain([completions]);
        gap_starts.zip(gap_ends).flat_map(move |(start, end)| start..end.min(completions))
    }

    /// Returns the number of indexes that are in both sets.
    pub(super) fn intersection_len(&self, other: &Self) -> i32 {
        let mut count = 0;
        for ours in &self.intervals {
            for theirs in &other.intervals {
                let overlap =
                    Interval { first: ours.first.max(theirs.first), last: ours.last.min(theirs.last) };
                count += overlap.len();
            }
        }
        count
    }

    /// Sorts intervals, and merges those that overlap or are adjacent.
    fn from_intervals(mut intervals: Vec<Interval>) -> Self {
        intervals.sort_unstable();

        let mut merged: Vec<Interval> = Vec::with_capacity(intervals.len());
        for interval in intervals {
            match merged.last_mut() {
                Some(previous) if interval.first <= previous.last.saturating_add(1) => {
                    previous.last = previous.last.max(interval.last);
                }
                _ => merged.push(interval),
            }
        }
        Self { intervals: merged }
    }
}

impl fmt::Display for CompletionIndexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, interval) in self.intervals.iter().enumerate() {
            if position > 0 {
                f.write_str(",")?;
            }

            // The API writes a range only for three or more consecutive indexes.
            let Interval { first, last } = interval;
            match interval.len() {
                1 => write!(f, "{first}")?,
                2 => write!(f, "{first},{last}")?,
                _ => write!(f, "{first}-{last}")?,
            }
        }
        Ok(())
    }
}

/// An inclusive range of indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    first: i32,
    last: i32,
}

impl Interval {
    /// Parses `3` or `3-5`, and cuts it off below `completions`. Returns `None` if it is invalid or nothing remains.
    fn parse(text: &str, completions: i32) -> Option<Self> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let first: i32 = first.parse().ok()?;
        let last: i32 = last.parse().ok()?;

        let last = last.min(completions.saturating_sub(1));
        if first < 0 || first > last {
            return None;
        }
        Some(Self { first, last })
    }

    /// Returns the number of indexes, which is 0 if `last` is before `first`.
    fn len(self) -> i32 {
        (self.last - self.first + 1).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::CompletionIndexes;

    #[test]
    fn job_indexes_parse_and_format_as_intervals() {
        let check = |text: &str, expected: &str, len: i32| {
            let indexes = CompletionIndexes::parse(text, 10);
            assert_eq!((indexes.to_string().as_str(), indexes.len()), (expected, len), "{text}");
        };
        check("", "", 0);
        check("3,1,2", "1-3", 3);
        check("0,1,5", "0,1,5", 3);
        check("8-20,x,-3", "8,9", 2);
        let some = CompletionIndexes::parse("1-3,6", 10);
        assert_eq!(some.missing(8).collect::<Vec<_>>(), [0, 4, 5, 7]);
        assert_eq!(some.with([4, 5]).to_string(), "1-6");
        assert_eq!(some.union(&CompletionIndexes::parse("0,9", 10)).to_string(), "0-3,6,9");
        assert_eq!([1, 3, 4, 6].map(|index| some.contains(index)), [true, true, false, true]);
        assert_eq!(some.intersection_len(&CompletionIndexes::parse("2-6", 10)), 3);
    }
}
