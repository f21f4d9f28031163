//! Formats tables and byte sizes like etcdctl.

use std::fmt::Write;

/// Formats a bordered table with centered headings and right-aligned cells.
pub(super) fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let length = |text: &str| text.chars().count();
    let widths: Vec<usize> = (0..headings.len())
        .map(|column| {
            let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| length(cell));
            cells.chain([length(headings[column])]).max().unwrap_or_default()
        })
        .collect();
    let border: String = widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect();
    let mut text = format!("{border}+\n");
    for (heading, width) in headings.iter().zip(&widths) {
        let _infallible = write!(text, "| {heading:^width$} ");
    }
    let _infallible = write!(text, "|\n{border}+\n");
    for row in rows {
        for (cell, width) in row.iter().zip(&widths) {
            let _infallible = write!(text, "| {cell:>width$} ");
        }
        text.push_str("|\n");
    }
    text + &border + "+\n"
}

/// Formats a byte count in decimal units, such as `20 kB` or `1.5 MB`.
#[expect(clippy::cast_precision_loss, reason = "two digits are left of it")]
pub(super) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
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
    fn table_has_borders_and_aligned_cells() {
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
    fn byte_sizes_format_in_decimal_units() {
        for (bytes, expected) in
            [(0, "0 B"), (999, "999 B"), (1500, "1.5 kB"), (20_480, "20 kB"), (1_500_000, "1.5 MB")]
        {
            assert_eq!(size(bytes), expected);
        }
    }
}
