//! Formats the commands that are printed for a user to paste.

use std::borrow::Cow;
use std::path::Path;

/// Returns a path as one word of a POSIX shell.
pub fn quote(path: &Path) -> Cow<'_, str> {
    let text = path.to_string_lossy();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+:@%,=".contains(c);

    if text.chars().all(is_plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_path_survives_the_shell() {
        assert_eq!(quote("/var/lib/kube".as_ref()), "/var/lib/kube");

        for path in ["/a b", r"/CORP\ann", "/it's", "/$HOME/*", "~", "/a\nb"] {
            let script = format!("printf %s {}", quote(path.as_ref()));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(output.stdout, path.as_bytes());
        }
    }
}
