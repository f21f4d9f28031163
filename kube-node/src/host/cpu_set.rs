//! Sets of CPUs, and the kernel's list format for them and for NUMA nodes.

use std::collections::BTreeSet;

pub(crate) type CpuSet = BTreeSet<u32>;

/// Parses a list such as `0-3,7`. IDs have 16 bits, which bounds the size of a range.
pub(crate) fn parse_list(text: &str) -> Option<BTreeSet<u32>> {
    let mut ids = BTreeSet::new();
    for range in text.trim().split_terminator(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first: u16 = first.trim().parse().ok()?;
        let last: u16 = last.trim().parse().ok()?;
        if first > last {
            return None;
        }
        ids.extend(u32::from(first)..=u32::from(last));
    }
    Some(ids)
}

/// Formats IDs as a list such as `0-3,7`.
pub(crate) fn format_list(ids: &BTreeSet<u32>) -> String {
    let ids: Vec<u32> = ids.iter().copied().collect();
    let ranges = ids.chunk_by(|id, next| id + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        single => single.iter().map(u32::to_string).collect(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_lists_are_normalized_or_rejected() {
        let normalized = |text| parse_list(text).map(|ids| format_list(&ids));
        assert_eq!(normalized("7,0-2, 3,9,10\n").unwrap(), "0-3,7,9-10");
        assert_eq!(normalized("\n").unwrap(), "");
        assert_eq!(["3-1", "a", "1,,2", "-1", "0-4000000000"].map(normalized), [const { None }; 5]);
    }
}
