//! Atomic, durable state files that survive a power loss or a full disk. All functions block.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};

use crate::private::replace;

/// Writes a file whole or not at all, for its owner's eyes only: beside its place first, synced, then renamed into it, and the folder synced.
/// Two writers of one file must take turns.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, content)?;
    sync_parent(path)
}

/// [`write`] for a JSON document.
pub fn write_json(path: &Path, document: &impl Serialize) -> io::Result<()> {
    write(path, &serde_json::to_vec(document)?)
}

/// Reads a JSON document; `None` when there is none. A damaged one is put aside and counts as none, so that its reader can make it
/// again.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    match serde_json::from_slice(&text) {
        Ok(document) => Ok(Some(document)),
        Err(error) => put_aside(path, &error).map(|()| None),
    }
}

/// Renames what is damaged to `NAME.damaged`, or `NAME.damaged-2` and so on, and names it in the log: a person may still get something out of it.
pub(crate) fn put_aside(path: &Path, why: &dyn std::fmt::Display) -> io::Result<()> {
    let (mut aside, mut number) = (beside(path, ".damaged"), 1);
    while aside.exists() {
        number += 1;
        aside = beside(path, &format!(".damaged-{number}"));
    }
    fs::rename(path, &aside)?;
    tracing::warn!(path = %path.display(), kept_as = %aside.display(), %why, "moved a corrupt file aside");
    sync_parent(path)
}

/// Makes sure that a name in a folder, made or renamed, outlasts a power cut.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match File::open(path.parent().unwrap_or(path))?.sync_all() {
        // Some file systems of networks and virtual machines cannot sync folders.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        done => done,
    }
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, os::unix::fs::PermissionsExt};

    use super::*;

    fn names(folder: &Path) -> BTreeSet<String> {
        let entries = fs::read_dir(folder).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn a_file_is_replaced_whole_and_is_its_owners() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.b");
        assert_eq!(read_json::<u32>(&path).unwrap(), None);
        // What an earlier attempt left.
        fs::write(folder.path().join("a.b.new"), "a longer text than the next one").unwrap();
        for number in [1, 2] {
            write_json(&path, &number).unwrap();
            assert_eq!(read_json(&path).unwrap(), Some(number));
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(names(folder.path()), ["a.b".to_owned()].into());
    }

    #[test]
    fn a_write_that_fails_leaves_the_old_content_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("taken");
        fs::create_dir(&path).unwrap();
        assert!(write(&path, b"x").is_err(), "a folder is in the way");
        assert_eq!(names(folder.path()), ["taken".to_owned()].into());
    }

    #[test]
    fn damaged_files_are_kept_under_names_that_say_so() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("list.json");
        for text in ["", "{\"half\":", "\0\0\0"] {
            fs::write(&path, text).unwrap();
            assert_eq!(read_json::<serde_json::Value>(&path).unwrap(), None, "{text:?}");
        }
        let kept = ["list.json.damaged", "list.json.damaged-2", "list.json.damaged-3"];
        assert_eq!(names(folder.path()), kept.map(str::to_owned).into());
        assert_eq!(fs::read_to_string(folder.path().join(kept[1])).unwrap(), "{\"half\":");
    }
}
