//! Reads environment variables from files in a pod's volumes (`fileKeyRef`). Each entry has the form
//! `NAME='value'`.

use std::{collections::BTreeMap, io, path::Path};

use k8s_openapi::api::core::v1::{Container, FileKeySelector};
use kube_node_host::safe_dir::SafeDir;

use crate::{Error, Result, pod::byte_budget::ByteBudget, storage::volumes::MountedVolumes};

/// The maximum size of an env file in bytes. The file is untrusted, because a container wrote it.
const MAX_FILE_BYTES: usize = 1 << 20;

/// The contents of the env files that exist, by volume name and path.
pub(crate) type EnvFiles = BTreeMap<(String, String), String>;

/// Reads the env files that a container's variables reference. Does blocking I/O.
pub(crate) fn read_all(container: &Container, mounted: &MountedVolumes) -> Result<EnvFiles> {
    let mut files = EnvFiles::new();
    let mut budget = ByteBudget::new("the container's env files", 4 * MAX_FILE_BYTES);
    let sources = container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref());
    for FileKeySelector { volume_name, path, .. } in sources.filter_map(|source| source.file_key_ref.as_ref())
    {
        let key = (volume_name.clone(), path.clone());
        if files.contains_key(&key) {
            continue;
        }

        let Some(volume) = mounted.volumes.get(volume_name) else {
            return Err(Error::Invalid(format!("cannot find volume {volume_name:?} for fileKeyRef")));
        };
        match read(&volume.path, Path::new(path)) {
            Ok(text) => {
                budget.take(text.len())?;
                files.insert(key, text);
            }
            // A missing file counts as a missing key, which may be optional.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Error::Invalid(format!("cannot read env file {path:?}: {error}"))),
        }
    }
    Ok(files)
}

fn read(volume: &Path, path: &Path) -> io::Result<String> {
    let volume = SafeDir::open(volume)?;
    let size = usize::try_from(rustix::fs::fstat(volume.open_path(path)?)?.st_size).unwrap_or(usize::MAX);
    let data = if size <= MAX_FILE_BYTES { volume.read(path, size)? } else { None };
    let data = data.ok_or_else(|| io::Error::other("not a regular file of at most 1 MiB"))?;
    Ok(super::decode_value(&data))
}

/// Returns the value that a `fileKeyRef` selects, or `None` if an optional key is missing.
pub(super) fn value(files: &EnvFiles, selector: &FileKeySelector) -> Result<Option<String>> {
    let FileKeySelector { volume_name, path, key, optional } = selector;
    let text = files.get(&(volume_name.clone(), path.clone())).map_or("", String::as_str);

    match find_value(text, key) {
        Ok(Some(value)) => Ok(Some(value.to_owned())),
        Ok(None) if *optional == Some(true) => Ok(None),
        Ok(None) => {
            Err(Error::Invalid(format!("environment variable key {key:?} not found in file {path:?}")))
        }
        Err(error) => Err(Error::Invalid(format!("cannot parse env file {path:?}: {error}"))),
    }
}

/// A syntax error in an env file. It never quotes the file's content, which may contain secrets.
#[derive(Debug, thiserror::Error)]
enum SyntaxError {
    #[error("expected NAME='value'")]
    MissingName,
    #[error("a value must be enclosed in single quotes")]
    UnquotedValue,
    #[error("unexpected text after a closing quote")]
    TrailingText,
}

/// Parses an env file up to the first entry for `key`, and returns its value.
fn find_value<'a>(mut text: &'a str, key: &str) -> Result<Option<&'a str>, SyntaxError> {
    loop {
        text = text.trim_start();
        if text.is_empty() {
            return Ok(None);
        }
        if text.starts_with('#') {
            (_, text) = split_line(text);
            continue;
        }

        let (name, after_name) = text.split_once('=').ok_or(SyntaxError::MissingName)?;
        if name.is_empty() || name.contains('\n') {
            return Err(SyntaxError::MissingName);
        }

        // A value may span several lines, and has no escapes.
        let opened = after_name.trim_start_matches([' ', '\t']).strip_prefix('\'');
        let (value, after_value) =
            opened.and_then(|opened| opened.split_once('\'')).ok_or(SyntaxError::UnquotedValue)?;

        let (trailing, rest) = split_line(after_value);
        let trailing = trailing.trim();
        if !trailing.is_empty() && !trailing.starts_with('#') {
            return Err(SyntaxError::TrailingText);
        }

        if name.trim_end() == key {
            return Ok(Some(value));
        }
        text = rest;
    }
}

/// Splits `text` into its first line and the rest.
fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn env_file_values_are_literal_and_single_quoted() {
        for (text, expected) in [
            ("# A='no'\n\n  A = 'x # $y' # why\n", Ok(Some("x # $y"))),
            ("B='1\nA=2'\nA='3\n4'", Ok(Some("3\n4"))),
            ("A=''", Ok(Some(""))),
            ("B='1'\n", Ok(None)),
            ("A=1", Err(())),
            ("A=\"1\"", Err(())),
            ("A='1''2'", Err(())),
            ("A='1", Err(())),
            ("A\n", Err(())),
        ] {
            assert_eq!(find_value(text, "A").map_err(drop), expected, "{text}");
        }
    }

    #[test]
    fn env_file_must_be_small_regular_file_inside_volume() {
        let volume = tempfile::tempdir().unwrap();
        let other = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(volume.path().join("env"), "A='1'").unwrap();
        std::fs::write(volume.path().join("large"), vec![b'#'; MAX_FILE_BYTES + 1]).unwrap();
        std::os::unix::fs::symlink(other.path(), volume.path().join("link")).unwrap();
        let read = |name: &str| read(volume.path(), Path::new(name)).ok();
        assert_eq!(["env", "large", "link", "none"].map(read), [Some("A='1'".to_owned()), None, None, None]);
    }
}
