//! Tables and sizes as etcdctl prints them.

use std::fmt::Write;

/// A table with a frame: headings in the middle, cells to the right.
pub(super) fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let length = |text: &str| text.chars().count();
    let widths: Vec<usize> = (0..headings.len())
        .map(|at| {
            let cells = rows.iter().filter_map(|row| row.get(at)).map(|cell| length(cell));
            cells.chain([length(headings[at])]).max().unwrap_or_default()
        })
        .collect();
    let line: String = widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect();
    let mut text = format!("{line}+\n");
    for (heading, width) in headings.iter().zip(&widths) {
        let _always = write!(text, "| {heading:^width$} ");
    }
    let _always = write!(text, "|\n{line}+\n");
    for row in rows {
        for (cell, width) in row.iter().zip(&widths) {
            let _always = write!(text, "| {cell:>width$} ");
        }
        text.push_str("|\n");
    }
    text + &line + "+\n"
}

/// A number of bytes in two digits, as `20 kB`.
#[expect(clippy::cast_precision_loss, reason = "two digits are left of it")]
pub(super) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= 999.5 && unit + 1 < UNITS.len() {
        (value, unit) = (value / 1000.0, unit + 1);
    }
    match value < 9.95 && unit > 0 {
        true => format!("{value:.1} {}", UNITS[unit]),
        false => format!("{value:.0} {}", UNITS[unit]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_framed() {
        let rows = [vec!["a".to_owned(), "true".to_owned()], vec!["longer".to_owned(), String::new()]];
        let expected = "\
+--------+--------+
|   ID   | LEADER |
+--------+--------+
|      a |   true |
| longer |        |
+--------+--------+
";
        assert_eq!(table(&["ID", "LEADER"], &rows), expected);
    }

    #[test]
    fn sizes_have_two_digits() {
        for (bytes, expected) in
            [(0, "0 B"), (999, "999 B"), (1500, "1.5 kB"), (20_480, "20 kB"), (1_500_000, "1.5 MB")]
        {
            assert_eq!(size(bytes), expected);
        }
    }
}
