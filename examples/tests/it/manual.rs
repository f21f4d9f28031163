//! Checks the links of the manual, without the network.

use std::path::{Path, PathBuf};

use regex::Regex;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn markdown_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().unwrap().is_dir() && !name.starts_with('.') && name != "target" {
            files.extend(markdown_files(&entry.path()));
        } else if name.ends_with(".md") {
            files.push(entry.path());
        }
    }
    files
}

/// Reads a page without its code blocks.
fn prose(page: &Path) -> String {
    std::fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Returns the anchors that GitHub derives from a page's headings.
fn anchors(page: &Path) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

fn broken_links(page: &Path) -> Vec<String> {
    let resolves = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
        target.exists() && (anchor.is_empty() || anchors(&target).iter().any(|known| known == anchor))
    };
    let text = prose(page);
    let relative_link = Regex::new(r"\]\(([^):\s]+)\)").unwrap();
    let links = relative_link.captures_iter(&text).map(|found| found[1].to_owned());
    links.filter(|link| !resolves(link)).collect()
}

#[test]
fn link_check_finds_missing_files_and_anchors() {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("a.md");
    std::fs::write(&page, "## A `title`\n[1](a.md#a-title) [2](#other) [3](b.md) [4](https://example.com)")
        .unwrap();
    assert_eq!(broken_links(&page), ["#other", "b.md"]);
}

#[test]
fn manual_has_no_broken_links() {
    for page in markdown_files(&repository()) {
        assert_eq!(broken_links(&page), [""; 0], "{}", page.display());
    }
}

#[test]
fn manual_index_lists_every_page() {
    let docs = repository().join("examples/docs");
    let index = prose(&docs.join("README.md"));
    for page in markdown_files(&docs) {
        let name = page.strip_prefix(&docs).unwrap().display().to_string();
        assert!(name == "README.md" || index.contains(&format!("]({name})")), "{name}");
    }
}
