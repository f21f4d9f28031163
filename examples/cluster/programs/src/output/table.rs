//! Text tables with aligned columns.

use std::io::Write;

use tabwriter::TabWriter;

/// The number of spaces between two columns, as in kubectl.
const COLUMN_GAP: usize = 3;

// `TabWriter` would end a cell at a tab or a newline in its text, and has no escape for either. They pass through it
// as Unicode noncharacters, which are reserved for such internal use.
const ESCAPED_TAB: &str = "\u{fdd0}";
const ESCAPED_NEWLINE: &str = "\u{fdd1}";

/// Formats rows as left-aligned columns below their headings, in the style of kubectl.
///
/// No row ends with whitespace, and the last one has no newline.
pub fn format_table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut text = tab_separated(&headings.map(str::to_owned));
    for row in rows {
        text.push_str(&tab_separated(&row));
    }
    align(&text)
}

fn tab_separated(cells: &[String]) -> String {
    let escaped: Vec<String> =
        cells.iter().map(|cell| cell.replace('\t', ESCAPED_TAB).replace('\n', ESCAPED_NEWLINE)).collect();
    escaped.join("\t") + "\n"
}

fn align(text: &str) -> String {
    let mut writer = TabWriter::new(Vec::new()).minwidth(0).padding(COLUMN_GAP);
    writer.write_all(text.as_bytes()).expect("writing to a Vec does not fail");
    let aligned = writer.into_inner().expect("writing to a Vec does not fail");

    let mut rows = Vec::new();
    for line in String::from_utf8_lossy_owned(aligned).lines() {
        let row = line.replace(ESCAPED_TAB, "\t").replace(ESCAPED_NEWLINE, "\n");
        rows.push(row.trim_end().to_owned());
    }
    rows.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[[&str; 3]]) -> String {
        format_table(["NAME", "N", "STATE"], rows.iter().map(|row| row.map(str::to_owned)))
    }

    #[test]
    fn table_aligns_columns_and_trims_rows() {
        assert_eq!(table(&[]), "NAME   N   STATE");
        assert_eq!(
            table(&[["worker", "1", "running"], ["a", "", ""]]),
            "NAME     N   STATE\nworker   1   running\na"
        );
    }

    #[test]
    fn table_keeps_tab_and_newline_within_their_cell() {
        assert_eq!(
            table(&[["a\tb", "1", "x"], ["c\nd", "2", "y\n"]]),
            "NAME   N   STATE\na\tb    1   x\nc\nd    2   y"
        );
    }
}
