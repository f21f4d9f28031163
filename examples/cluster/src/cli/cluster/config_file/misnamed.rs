//! Detects misnamed config files in the data directory, such as `config.yml`, which would be ignored.

use std::fmt;
use std::path::{Path, PathBuf};

/// The endings that make a file look like a config file. `yaml` itself is wrong only in another case.
const EXTENSIONS: [&str; 8] = ["yaml", "yml", "yaml.txt", "yml.txt", "yaml.yaml", "yaml.d", "json", "toml"];

/// A file that is not read because of its name. It displays as a sentence for the user.
#[derive(Debug)]
pub(crate) struct MisnamedFile {
    path: PathBuf,
    expected_name: String,
}

/// Returns each entry of `dir` that is probably a misspelling of `<stem>.yaml`.
pub(super) fn find(dir: &Path, stem: &str) -> Vec<MisnamedFile> {
    // The directory does not exist before the first start.
    let Ok(entries) = dir.read_dir() else { return Vec::new() };
    let expected_name = format!("{stem}.yaml");

    let mut found = Vec::new();
    for entry in entries.flatten() {
        let name = entry.file_name();
        let is_similar =
            EXTENSIONS.iter().any(|extension| name.eq_ignore_ascii_case(format!("{stem}.{extension}")));
        if is_similar && name != expected_name.as_str() {
            found.push(MisnamedFile { path: entry.path(), expected_name: expected_name.clone() });
        }
    }
    found
}

impl fmt::Display for MisnamedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is not read: its contents belong in {}", self.path.display(), self.expected_name)
    }
}
