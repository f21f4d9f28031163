//! What `cluster image` shows.

use std::io;
use std::io::{IsTerminal, Write};

use kube_node::seam::ImageStatus;

/// The widest bar, in columns.
const WIDEST: usize = 40;

/// One line of progress on the terminal, gone with this value. The default shows nothing.
#[derive(Default)]
pub(super) struct Bar {
    is_shown: bool,
    /// Bytes of the archive, if known.
    size: Option<u64>,
}

impl Bar {
    pub(super) fn on_terminal(size: Option<u64>) -> Self {
        Self { is_shown: io::stderr().is_terminal(), size }
    }

    pub(super) fn draw(&self, received: u64, extracted: u64, layers: u64) {
        let columns =
            rustix::termios::tcgetwinsize(io::stderr()).ok().map(|window| usize::from(window.ws_col));
        let columns = columns.filter(|columns| *columns > 0).unwrap_or(80);
        self.replace(&match layers {
            0 => line("Reading", received, self.size, columns),
            _ => line("Extracting", extracted, Some(layers), columns),
        });
    }

    fn replace(&self, text: &str) {
        if self.is_shown {
            let _only_shown = io::stderr().write_all(format!("\r{text}\x1b[K").as_bytes());
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.replace("");
    }
}

/// A line that does not wrap.
fn line(doing: &str, done: u64, all: Option<u64>, columns: usize) -> String {
    let text = match all.filter(|all| *all > 0) {
        None => format!("{doing:<10} {}", size(done)),
        Some(all) => {
            let (share, width) =
                ((done as f64 / all as f64).min(1.0), columns.saturating_sub(40).min(WIDEST));
            let bar = "=".repeat((share * width as f64) as usize);
            format!(
                "{doing:<10} [{bar:<width$}] {:>3}% {} / {}",
                (share * 100.0) as u8,
                size(done),
                size(all)
            )
        }
    };
    text.chars().take(columns.saturating_sub(1)).collect()
}

/// A row for each name, in their order.
pub(super) fn table(images: &[ImageStatus]) -> String {
    let mut rows = Vec::from_iter(
        images.iter().flat_map(|image| names(image).into_iter().map(move |name| (name, image))),
    );
    rows.sort_by_key(|(name, _)| *name);
    let width = rows.iter().map(|(name, _)| name.len()).fold("IMAGE".len(), usize::max);
    let row = |name: &str, id: &str, size: &str, pinned: &str| {
        format!("{name:<width$}   {id:<12.12}   {size:>8}   {pinned}\n")
    };
    let rows = rows.iter().map(|(name, image)| {
        row(
            name,
            image.id.trim_start_matches("sha256:"),
            &size(image.size),
            if image.pinned { "yes" } else { "no" },
        )
    });
    std::iter::once(row("IMAGE", "ID", "SIZE", "PINNED")).chain(rows).collect()
}

/// An image's tags, else its digests.
pub(super) fn names(image: &ImageStatus) -> Vec<&str> {
    let names = [&image.repo_tags, &image.repo_digests].into_iter().find(|names| !names.is_empty());
    names.map_or(vec!["<none>"], |names| names.iter().map(String::as_str).collect())
}

pub(super) fn size(bytes: u64) -> String {
    match [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")].into_iter().find(|(unit, _)| bytes as f64 >= *unit) {
        Some((unit, name)) => format!("{:.1} {name}", bytes as f64 / unit),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_fits_its_terminal() {
        assert_eq!(line("Reading", 2_500_000, None, 80), "Reading    2.5 MB");
        assert_eq!(line("Extracting", 500, Some(2000), 48), "Extracting [==      ]  25% 500 B / 2.0 kB");
        assert!(
            (0..100).all(
                |columns| line("Reading", 999_900_000, Some(999_900_000), columns).len() < columns.max(1)
            )
        );
    }
}
