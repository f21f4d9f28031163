//! Detects misnamed config files in the data directory, such as `config.yml`, which would be ignored.

use std::path::Path;

const EXTENSIONS: [&str; 8] = ["yaml", "yml", "yaml.txt", "yml.txt", "yaml.yaml", "yaml.d", "json", "toml"];

/// Returns a message for each entry of `dir` that is probably a misspelling of `<stem>.yaml`.
pub(super) fn find(dir: &Path, stem: &str) -> Vec<String> {
    let expected = format!("{stem}.yaml");
    let is_misnamed = |name: &String| {
        *name != expected
            && EXTENSIONS.iter().any(|extension| name.eq_ignore_ascii_case(&format!("{stem}.{extension}")))
    };
    let names =
        dir.read_dir().into_iter().flatten().filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let message =
        |name| format!("{} is not read: its contents belong in {expected}", dir.join(name).display());
    names.filter(is_misnamed).map(message).collect()
}
