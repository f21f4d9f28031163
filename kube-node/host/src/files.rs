//! Atomic, durable state files that survive a power loss or a full disk. All functions block.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};

use crate::private::replace;

/// Writes a file atomically with mode 0600: writes and fsyncs a temporary file next to it, renames that into
/// place, and fsyncs the directory. Callers must serialize writes to the same file.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, content)?;
    sync_parent(path)
}

/// Writes a JSON document atomically with [`write()`].
pub fn write_json(path: &Path, document: &impl Serialize) -> io::Result<()> {
    write(path, &serde_json::to_vec(document)?)
}

/// Reads a JSON document, or returns `None` if the file is missing. A corrupt file is moved aside and treated
/// as missing, so that the caller can recreate it.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    match serde_json::from_slice(&text) {
        Ok(document) => Ok(Some(document)),
        Err(error) => quarantine(path, &error).map(|()| None),
    }
}

/// Renames a corrupt file to `NAME.damaged` (or `NAME.damaged-2` and so on) and logs the new path, so that an
/// operator can still recover data from it.
pub(crate) fn quarantine(path: &Path, why: &dyn std::fmt::Display) -> io::Result<()> {
    let mut aside = with_suffix(path, ".damaged");
    let mut number = 1;
    while aside.exists() {
        number += 1;
        aside = with_suffix(path, &format!(".damaged-{number}"));
    }
    fs::rename(path, &aside)?;
    tracing::warn!(path = %path.display(), kept_as = %aside.display(), %why, "moved a corrupt file aside");
    sync_parent(path)
}

/// Fsyncs the parent directory, so that a created or renamed entry survives a power loss.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match File::open(path.parent().unwrap_or(path))?.sync_all() {
        // Some network and VM file systems cannot fsync directories.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        done => done,
    }
}

/// Returns whether `dir` can be listed, and `is_expected` accepts the name of each entry.
pub fn holds_only(dir: &Path, is_expected: impl Fn(&str) -> bool) -> bool {
    let Ok(entries) = fs::read_dir(dir) else { return false };
    for entry in entries {
        let Ok(entry) = entry else { return false };
        if !entry.file_name().to_str().is_some_and(&is_expected) {
            return false;
        }
    }
    true
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, os::unix::fs::PermissionsExt};

    use super::*;

    fn names(dir: &Path) -> BTreeSet<String> {
        let entries = fs::read_dir(dir).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn write_replaces_file_atomically_with_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.b");
        assert_eq!(read_json::<u32>(&path).unwrap(), None);
        // Simulate a temporary file that an interrupted earlier write left behind.
        fs::write(dir.path().join(".a.b.tmp"), "a longer text than the next one").unwrap();
        for number in [1, 2] {
            write_json(&path, &number).unwrap();
            assert_eq!(read_json(&path).unwrap(), Some(number));
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(names(dir.path()), ["a.b".to_owned()].into());
    }

    #[test]
    fn failed_write_keeps_target_and_leaves_no_temp_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("taken");
        fs::create_dir(&path).unwrap();
        assert!(write(&path, b"x").is_err(), "a folder is in the way");
        assert_eq!(names(dir.path()), ["taken".to_owned()].into());
    }

    #[test]
    fn corrupt_files_are_renamed_with_damaged_suffix() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("list.json");
        for text in ["", "{\"half\":", "\0\0\0"] {
            fs::write(&path, text).unwrap();
            assert_eq!(read_json::<serde_json::Value>(&path).unwrap(), None, "{text:?}");
        }
        let kept = ["list.json.damaged", "list.json.damaged-2", "list.json.damaged-3"];
        assert_eq!(names(dir.path()), kept.map(str::to_owned).into());
        assert_eq!(fs::read_to_string(dir.path().join(kept[1])).unwrap(), "{\"half\":");
    }
}
