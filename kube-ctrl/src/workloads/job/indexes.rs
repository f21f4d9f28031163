//! Sets of Job completion indexes, in the interval format of the status, such as `0,2-4`.

use std::fmt;

/// A set of completion indexes, stored as intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CompletionIndexes {
    /// The inclusive intervals, sorted, with no two overlapping or adjacent.
    intervals: Vec<(i32, i32)>,
}

impl CompletionIndexes {
    fn from_intervals(mut intervals: Vec<(i32, i32)>) -> Self {
        intervals.sort_unstable();
        let mut merged: Vec<(i32, i32)> = Vec::with_capacity(intervals.len());
        for (first, last) in intervals {
            match merged.last_mut() {
                Some(previous) if first <= previous.1.saturating_add(1) => previous.1 = previous.1.max(last),
                _ => merged.push((first, last)),
            }
        }
        Self { intervals: merged }
    }

    /// Parses indexes from a Job's status or success policy, ignoring invalid entries and indexes at or above
    /// `completions`.
    pub(super) fn parse(text: &str, completions: i32) -> Self {
        let run = |run: &str| {
            let (first, last) = run.split_once('-').unwrap_or((run, run));
            let first: i32 = first.parse().ok()?;
            let last: i32 = last.parse().ok()?;
            let last = last.min(completions.saturating_sub(1));
            (0 <= first && first <= last).then_some((first, last))
        };
        Self::from_intervals(text.split(',').filter_map(run).collect())
    }

    /// Returns this set with more indexes added.
    pub(super) fn with(&self, more: impl IntoIterator<Item = i32>) -> Self {
        let more = more.into_iter().map(|index| (index, index));
        Self::from_intervals(self.intervals.iter().copied().chain(more).collect())
    }

    /// Returns the union of two index sets.
    pub(super) fn union(&self, others: &Self) -> Self {
        Self::from_intervals(self.intervals.iter().chain(&others.intervals).copied().collect())
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        let after = self.intervals.partition_point(|(_, last)| *last < index);
        self.intervals.get(after).is_some_and(|(first, _)| *first <= index)
    }

    pub(super) fn len(&self) -> i32 {
        self.intervals.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// Returns the indexes below `completions` that are not in the set, in ascending order.
    pub(super) fn missing(&self, completions: i32) -> impl Iterator<Item = i32> {
        let starts = [0].into_iter().chain(self.intervals.iter().map(|(_, last)| last + 1));
        let ends = self.intervals.iter().map(|(first, _)| *first).chain([completions]);
        starts.zip(ends).flat_map(move |(start, end)| start..end.min(completions))
    }

    /// Returns the number of indexes that are in both sets.
    pub(super) fn intersection_len(&self, others: &Self) -> i32 {
        let overlap = |(first, last): &(i32, i32)| {
            others
                .intervals
                .iter()
                .map(|other| (last.min(&other.1) - first.max(&other.0) + 1).max(0))
                .sum::<i32>()
        };
        self.intervals.iter().map(overlap).sum()
    }
}

impl fmt::Display for CompletionIndexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (first, last)) in self.intervals.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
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
