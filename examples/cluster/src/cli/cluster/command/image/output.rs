//! Output formatting for `cluster image`: the progress bar and the image table.

use std::io;
use std::io::{IsTerminal, Write};

use kube_cluster_programs::table;
use kube_node::seam::ImageStatus;

/// The width that is assumed for a terminal that reports none.
const DEFAULT_COLUMNS: usize = 80;
/// The maximum width of the progress bar, in terminal columns.
const MAX_BAR_WIDTH: usize = 40;
/// The columns that the bar leaves for the label, the percentage and the sizes.
const TEXT_WIDTH: usize = 40;
/// The ANSI sequence that erases the rest of the line.
const ERASE_TO_END: &str = "\x1b[K";
/// The units of a size, from the largest to the smallest.
const SIZE_UNITS: [(f64, &str); 3] = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")];

/// A one-line terminal progress bar that is cleared on drop. The default value draws nothing.
#[derive(Default)]
pub(super) struct ProgressBar {
    is_visible: bool,
    /// The archive's size in bytes, if known.
    size: Option<u64>,
}

impl ProgressBar {
    /// Returns a bar that is visible if standard error is a terminal.
    pub(super) fn on_terminal(size: Option<u64>) -> Self {
        Self { is_visible: io::stderr().is_terminal(), size }
    }

    /// Shows how much of the archive the node has received, and then how much of its layers it has extracted.
    pub(super) fn draw(&self, received: u64, extracted: u64, layer_bytes: u64) {
        let columns = terminal_columns();
        let line = if layer_bytes == 0 {
            progress_line("Reading", received, self.size, columns)
        } else {
            progress_line("Extracting", extracted, Some(layer_bytes), columns)
        };
        self.replace_line(&line);
    }

    fn replace_line(&self, text: &str) {
        if self.is_visible {
            // The import goes on even if its progress cannot be shown.
            let _ = io::stderr().write_all(format!("\r{text}{ERASE_TO_END}").as_bytes());
        }
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        self.replace_line("");
    }
}

fn terminal_columns() -> usize {
    match rustix::termios::tcgetwinsize(io::stderr()) {
        Ok(window) if window.ws_col > 0 => usize::from(window.ws_col),
        _ => DEFAULT_COLUMNS,
    }
}

/// Formats a progress line, truncated so that it does not wrap at `columns`.
fn progress_line(label: &str, done: u64, total: Option<u64>, columns: usize) -> String {
    let text = match total {
        None | Some(0) => format!("{label:<10} {}", format_size(done)),
        Some(total) => {
            let fraction = (done as f64 / total as f64).min(1.0);
            let percent = (fraction * 100.0) as u8;
            let width = columns.saturating_sub(TEXT_WIDTH).min(MAX_BAR_WIDTH);
            let bar = "=".repeat((fraction * width as f64) as usize);
            format!(
                "{label:<10} [{bar:<width$}] {percent:>3}% {} / {}",
                format_size(done),
                format_size(total)
            )
        }
    };
    text.chars().take(columns.saturating_sub(1)).collect()
}

/// Formats a table with one row per image name, sorted by name. The table ends with a newline.
pub(super) fn format_table(images: &[ImageStatus]) -> String {
    let mut named_images = Vec::new();
    for image in images {
        for name in image_names(image) {
            named_images.push((name, image));
        }
    }
    named_images.sort_by_key(|(name, _)| *name);

    let rows = named_images.into_iter().map(|(name, image)| {
        let id = id_cell(image.id.trim_start_matches("sha256:"));
        let size = size_cell(&format_size(image.size));
        let pinned = if image.pinned { "yes" } else { "no" };
        [name.to_owned(), id, size, pinned.to_owned()]
    });
    table::format_table(["IMAGE", &id_cell("ID"), &size_cell("SIZE"), "PINNED"], rows) + "\n"
}

/// Abbreviates an ID to 12 characters.
fn id_cell(id: &str) -> String {
    format!("{id:<12.12}")
}

/// Aligns a size to the right.
fn size_cell(size: &str) -> String {
    format!("{size:>8}")
}

/// Returns an image's tags, or its digests if it has no tags.
pub(super) fn image_names(image: &ImageStatus) -> Vec<&str> {
    let names = if image.repo_tags.is_empty() { &image.repo_digests } else { &image.repo_tags };
    if names.is_empty() {
        return vec!["<none>"];
    }
    names.iter().map(String::as_str).collect()
}

/// Formats a size in decimal units, such as `2.5 MB`.
pub(in super::super) fn format_size(bytes: u64) -> String {
    for (unit_bytes, unit) in SIZE_UNITS {
        if bytes as f64 >= unit_bytes {
            return format!("{:.1} {unit}", bytes as f64 / unit_bytes);
        }
    }
    format!("{bytes} B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_fits_terminal_width() {
        assert_eq!(progress_line("Reading", 2_500_000, None, 80), "Reading    2.5 MB");
        assert_eq!(
            progress_line("Extracting", 500, Some(2000), 48),
            "Extracting [==      ]  25% 500 B / 2.0 kB"
        );
        assert!(
            (0..100).all(|columns| progress_line("Reading", 999_900_000, Some(999_900_000), columns).len()
                < columns.max(1))
        );
    }
}
