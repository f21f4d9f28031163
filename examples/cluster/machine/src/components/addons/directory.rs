//! Lists and parses the manifest files in the addons directory.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use kube_cluster_compose::Failure;
use kube_shared_base::{bounded, text};
use serde_json::Value;

/// The maximum size of a manifest file, in bytes.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// The maximum directory depth to read, because symlinks may form a cycle.
const MAX_DEPTH: usize = 4;
const MANIFEST_EXTENSIONS: [&str; 3] = [".yaml", ".yml", ".json"];

/// The manifest files in an addons directory.
#[derive(Clone, PartialEq)]
pub(super) struct ManifestListing {
    /// Identifies the directory. It changes with the path, and when another directory takes the same path,
    /// such as a recreated directory or the mount point of a missing disk.
    pub(super) identity: String,
    /// The files, by their path relative to the directory.
    pub(super) files: BTreeMap<String, FileStamp>,
}

/// The metadata by which a change of a file is detected.
#[derive(Clone, PartialEq)]
pub(super) struct FileStamp {
    size: u64,
    modified: SystemTime,
}

/// Lists the manifests in `dir` and in its subdirectories.
pub(super) fn list(dir: &Path) -> io::Result<ManifestListing> {
    // The directory's identity includes its creation time, because inode numbers are reused and device
    // numbers change on reboot. Not every file system records that time.
    let metadata = fs::metadata(dir)?;
    let created = metadata.created().unwrap_or(SystemTime::UNIX_EPOCH);
    let created_nanos = created.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();
    let identity = format!("{}:{created_nanos}:{}", metadata.ino(), dir.display());

    let mut files = BTreeMap::new();
    collect_manifests(dir, "", &mut files)?;
    Ok(ManifestListing { identity, files })
}

/// Adds the manifests below `dir` to `files`. `prefix` is the relative path of `dir`, with a trailing slash.
fn collect_manifests(dir: &Path, prefix: &str, files: &mut BTreeMap<String, FileStamp>) -> io::Result<()> {
    let depth = prefix.matches('/').count();

    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }

        let path = entry.path();
        let relative_path = format!("{prefix}{name}");
        if path.is_dir() && depth < MAX_DEPTH {
            collect_manifests(&path, &format!("{relative_path}/"), files)?;
        } else if path.is_symlink() && !path.exists() {
            // A dangling symlink may point to a directory of manifests. Listing it as an unreadable file
            // prevents pruning.
            files.insert(relative_path, FileStamp { size: 0, modified: SystemTime::UNIX_EPOCH });
        } else if has_manifest_extension(&name) {
            let metadata =
                fs::metadata(&path).map_err(|error| io::Error::other(format!("{relative_path}: {error}")))?;
            files.insert(relative_path, FileStamp { size: metadata.len(), modified: metadata.modified()? });
        }
    }
    Ok(())
}

fn has_manifest_extension(name: &str) -> bool {
    let name = name.to_lowercase();
    MANIFEST_EXTENSIONS.iter().any(|extension| name.ends_with(extension))
}

/// Reads a file's objects. Returns `None` if it has only comments and empty documents.
pub(super) fn read_objects(path: &Path) -> Result<Option<Vec<Value>>, Failure> {
    let bytes = bounded::read_regular(path, MAX_FILE_BYTES)?;
    parse(&text::decode(bytes)?)
}

/// Parses YAML or JSON documents into objects, flattening lists. Errors never quote the file, which may
/// contain Secrets.
fn parse(text: &str) -> Result<Option<Vec<Value>>, Failure> {
    // A shell redirection leaves the file empty while its command runs, and for good if that fails.
    if text.trim().is_empty() {
        return Err("the file is empty: no addon is pruned until it is filled or deleted".into());
    }

    // JSON objects may follow each other without a separator, which is not YAML.
    let json: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(text).into_iter().collect();
    let mut documents = json.or_else(|_| kube_api_values::yaml::documents(text))?;
    documents.retain(|document| !super::manifest::is_blank(document));
    if documents.is_empty() {
        return Ok(None);
    }

    Ok(Some(documents.into_iter().flat_map(super::manifest::objects).collect()))
}

/// Returns an object's `KIND/NAME`, for messages.
pub(super) fn describe(object: &Value) -> String {
    let kind = object["kind"].as_str().unwrap_or("?");
    let name = object["metadata"]["name"].as_str().unwrap_or("?");
    format!("{kind}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addon_documents_and_lists_parse_to_objects() {
        let text = "\u{feff}---\r\n# nothing\r\n---\r\nkind: A\r\nmetadata: {name: a}\r\n---\r\nkind: List\r\nitems: [{kind: B}, 7]\r\n";
        assert_eq!(
            parse(text).unwrap().unwrap().iter().map(describe).collect::<Vec<_>>(),
            ["A/a", "B/?", "?/?"]
        );
        let error = parse("password: secret\nkind: [").unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn addon_list_header_counts_as_no_document() {
        let count = |text| parse(text).unwrap().map(|objects| objects.len());

        assert_eq!(count("kind: List\nitems:\n"), None);
        assert_eq!(count("kind: List\nitems: []\n"), Some(0));
        assert_eq!(count("kind: AllowList\nmetadata: {name: a}\nitems:\n"), Some(1));
    }

    #[test]
    fn addon_listing_includes_only_manifest_files() {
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
                && read_objects(&dir.path().join("linked")).is_err()
        );
    }
}
