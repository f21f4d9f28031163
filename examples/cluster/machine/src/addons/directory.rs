//! The files of the directory, and their objects.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use kube_cluster_compose::Failure;
use serde_json::Value;

/// The most bytes of one file.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// How many levels of directories are read, where links may lead in a circle.
const MAX_DEPTH: usize = 4;

/// By relative path, each with what tells that it has changed.
pub(super) type Files = BTreeMap<String, (u64, SystemTime)>;

/// The manifests of a directory.
#[derive(Clone, PartialEq)]
pub(super) struct Listing {
    /// Differs for another path, and for another directory at the same path: one made anew, or the mount point under a missing disk.
    pub(super) identity: String,
    pub(super) files: Files,
}

pub(super) fn list(dir: &Path) -> io::Result<Listing> {
    let (metadata, mut files) = (fs::metadata(dir)?, Files::new());
    // Inode numbers are reused, and device numbers change at a reboot.
    let created = metadata.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    let identity = format!("{}:{}:{}", metadata.ino(), created.unwrap_or_default().as_nanos(), dir.display());
    add(dir, "", &mut files).map(|()| Listing { identity, files })
}

fn add(dir: &Path, prefix: &str, files: &mut Files) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let (path, name) =
            entry.map(|entry| (entry.path(), entry.file_name().to_string_lossy().into_owned()))?;
        let is_manifest =
            [".yaml", ".yml", ".json"].iter().any(|ending| name.to_lowercase().ends_with(ending));
        if name.starts_with('.') {
            continue;
        } else if path.is_dir() && prefix.matches('/').count() < MAX_DEPTH {
            add(&path, &format!("{prefix}{name}/"), files)?;
        } else if path.is_symlink() && !path.exists() {
            // A dangling link may be to a directory of manifests. As a file that cannot be read, it stops the pruning.
            files.insert(format!("{prefix}{name}"), (0, SystemTime::UNIX_EPOCH));
        } else if is_manifest {
            let metadata =
                fs::metadata(&path).map_err(|error| io::Error::other(format!("{prefix}{name}: {error}")))?;
            files.insert(format!("{prefix}{name}"), (metadata.len(), metadata.modified()?));
        }
    }
    Ok(())
}

pub(super) fn objects(path: &Path) -> Result<Vec<Value>, Failure> {
    if !fs::metadata(path).map(|file| file.is_file() && file.len() <= MAX_FILE_BYTES)? {
        return Err(format!("not a regular file of at most {} MiB", MAX_FILE_BYTES >> 20).into());
    }
    parse(&kube_api_compat::text::read(path)?)
}

/// Errors show no lines of the file, which may hold Secrets.
fn parse(text: &str) -> Result<Vec<Value>, Failure> {
    let documents = kube_api_compat::yaml::documents::<Value>(text)?;
    let unpacked = documents.into_iter().filter(|document| !document.is_null()).flat_map(|mut document| {
        let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        let items =
            document.get_mut("items").and_then(Value::as_array_mut).filter(|_| is_list).map(std::mem::take);
        items.unwrap_or_else(|| vec![document])
    });
    Ok(unpacked.collect())
}

pub(super) fn describe(object: &Value) -> String {
    [&object["kind"], &object["metadata"]["name"]].map(|part| part.as_str().unwrap_or("?")).join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_and_lists_are_objects() {
        let text = "\u{feff}---\r\n# nothing\r\n---\r\nkind: A\r\nmetadata: {name: a}\r\n---\r\nkind: List\r\nitems: [{kind: B}, 7]\r\n";
        assert_eq!(parse(text).unwrap().iter().map(describe).collect::<Vec<_>>(), ["A/a", "B/?", "?/?"]);
        let error = parse("password: secret\nkind: [").unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn only_manifests_are_listed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("more")).unwrap();
        for name in ["a.yaml", ".a.yaml.swp", "a.yaml~", "README", "more/b.JSON"] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        assert_eq!(
            list(dir.path()).unwrap().files.into_keys().collect::<Vec<_>>(),
            ["a.yaml", "more/b.JSON"]
        );
        std::os::unix::fs::symlink("unmounted", dir.path().join("linked")).unwrap();
        assert!(
            list(dir.path()).unwrap().files.contains_key("linked")
                && objects(&dir.path().join("linked")).is_err()
        );
    }
}
