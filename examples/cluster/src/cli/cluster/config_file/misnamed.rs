//! Entries of the data directory that look like one of its configuration files, and are not read.

use std::path::Path;

const ENDINGS: [&str; 8] = ["yaml", "yml", "yaml.txt", "yml.txt", "yaml.yaml", "yaml.d", "json", "toml"];

/// A message for each entry of `dir` that was probably meant to be the file `STEM.yaml`.
pub(super) fn find(dir: &Path, stem: &str) -> Vec<String> {
    let expected = format!("{stem}.yaml");
    let is_misnamed = |name: &String| {
        *name != expected
            && ENDINGS.iter().any(|ending| name.eq_ignore_ascii_case(&format!("{stem}.{ending}")))
    };
    let names =
        dir.read_dir().into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let message =
        |name| format!("{} is not read: its contents belong in {expected}", dir.join(name).display());
    names.filter(is_misnamed).map(message).collect()
}
