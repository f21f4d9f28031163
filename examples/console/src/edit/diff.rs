//! A line diff in the unified style, without hunk headers.

use std::time::Duration;

use similar::{DiffOp, TextDiff};

/// The number of unchanged lines around each change.
const CONTEXT_LINES: usize = 3;
/// The time limit of the search for a short diff, which blocks its thread. Beyond it, the diff is still correct,
/// but may show unchanged lines as replaced.
const TIMEOUT: Duration = Duration::from_millis(200);

/// Returns the changed lines with their context, each prefixed with `-`, `+` or a space. `…` marks a gap.
pub(crate) fn diff(before: &str, after: &str) -> Vec<String> {
    let old_lines: Vec<&str> = before.lines().collect();
    let new_lines: Vec<&str> = after.lines().collect();
    let diff = TextDiff::configure().timeout(TIMEOUT).diff_slices(&old_lines, &new_lines);

    let mut lines = Vec::new();
    for hunk in diff.grouped_ops(CONTEXT_LINES) {
        let follows_gap = matches!(hunk.first(), Some(DiffOp::Equal { old_index: 1.., .. }));
        if follows_gap {
            lines.push("…".to_owned());
        }

        for change in hunk.iter().flat_map(|operation| diff.iter_changes(operation)) {
            lines.push(format!("{}{}", change.tag(), change.value()));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_shows_changes_with_context() {
        let lines = |letters: &str| String::from_iter(letters.chars().flat_map(|letter| [letter, '\n']));
        for (before, after, expected) in [
            ("abc", "abc", ""),
            ("abc", "axc", " a|-b|+x| c"),
            ("aa", "aaa", " a| a|+a"),
            ("ab", "", "-a|-b"),
            ("abcde", "abcdX", "…| b| c| d|-e|+X"),
            ("abcdefghij", "Xbcdefghi", "-a|+X| b| c| d|…| g| h| i|-j"),
        ] {
            assert_eq!(diff(&lines(before), &lines(after)).join("|"), expected);
        }
    }
}
