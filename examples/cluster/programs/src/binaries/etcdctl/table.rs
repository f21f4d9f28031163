//! Formats tables and byte sizes like etcdctl.

/// Formats a bordered table with centered headings and right-aligned cells.
pub(super) fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = headings.iter().map(|heading| heading.chars().count()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }

    // A cell has a space on either side.
    let mut border: String = widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect();
    border.push_str("+\n");

    let mut header = String::new();
    for (heading, width) in headings.iter().zip(&widths) {
        header.push_str(&format!("| {heading:^width$} "));
    }

    let mut body = String::new();
    for row in rows {
        for (cell, width) in row.iter().zip(&widths) {
            body.push_str(&format!("| {cell:>width$} "));
        }
        body.push_str("|\n");
    }

    format!("{border}{header}|\n{border}{body}{border}")
}

/// Formats a byte count in decimal units, such as `20 kB` or `1.5 MB`.
#[expect(clippy::cast_precision_loss, reason = "only the leading digits are printed")]
pub(super) fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];

    // The thresholds are the values from which rounding would print `1000` and `10.0`.
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }
    let decimals = if value < 9.95 && unit > 0 { 1 } else { 0 };

    format!("{value:.decimals$} {}", UNITS[unit])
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
