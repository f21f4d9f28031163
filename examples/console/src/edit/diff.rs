//! A line diff in the unified style.

/// The unchanged lines around each change.
const CONTEXT: usize = 3;
/// The largest table of common subsequences. Beyond it, the whole changed region is shown as replaced.
const MAX_CELLS: usize = 4 << 20;

/// Returns the changed lines with their context, each prefixed with `-`, `+` or a space. `…` marks a gap.
pub(crate) fn diff(before: &str, after: &str) -> Vec<String> {
    let old = Vec::from_iter(before.lines());
    let new = Vec::from_iter(after.lines());
    let head = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(|(a, b)| a == b).count();
    let mut lines = Vec::from_iter(old[..head].iter().map(|line| (' ', *line)));
    lines.extend(align(&old[head..old.len() - tail], &new[head..new.len() - tail]));
    lines.extend(old[old.len() - tail..].iter().map(|line| (' ', *line)));
    let mut shown = Vec::new();
    let mut next = 0;
    for (at, (sign, line)) in lines.iter().enumerate() {
        if lines[at.saturating_sub(CONTEXT)..lines.len().min(at + CONTEXT + 1)].iter().any(|it| it.0 != ' ') {
            shown.extend((at > next).then(|| "…".to_owned()));
            shown.push(format!("{sign}{line}"));
            next = at + 1;
        }
    }
    shown
}

/// Aligns two lists along their longest common subsequence.
fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, &'a str)> {
    let mut lines = Vec::new();
    let mut i = 0;
    let mut j = 0;
    let width = new.len() + 1;
    if (old.len() + 1).saturating_mul(width) <= MAX_CELLS {
        // The length of the longest common subsequence of `old[i..]` and `new[j..]`, at `i * width + j`.
        let mut common = vec![0_u32; (old.len() + 1) * width];
        for (i, a) in old.iter().enumerate().rev() {
            for (j, b) in new.iter().enumerate().rev() {
                let at = i * width + j;
                common[at] =
                    if a == b { common[at + width + 1] + 1 } else { common[at + width].max(common[at + 1]) };
            }
        }
        while let (Some(a), Some(b)) = (old.get(i), new.get(j)) {
            let at = i * width + j;
            let sign = if a == b {
                ' '
            } else if common[at + width] >= common[at + 1] {
                '-'
            } else {
                '+'
            };
            lines.push((sign, if sign == '+' { *b } else { *a }));
            i += usize::from(sign != '+');
            j += usize::from(sign != '-');
        }
    }
    lines.extend(old[i..].iter().map(|line| ('-', *line)));
    lines.extend(new[j..].iter().map(|line| ('+', *line)));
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
            ("abcdefghij", "Xbcdefghi", "-a|+X| b| c| d|…| g| h| i|-j"),
        ] {
            assert_eq!(diff(&lines(before), &lines(after)).join("|"), expected);
        }
    }
}
