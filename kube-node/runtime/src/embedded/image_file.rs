//! Reads a file of an image from its layers, without mounting them.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};

/// The maximum size of a file, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The maximum number of symlinks in one lookup, as in Linux.
const MAX_SYMLINKS: usize = 40;

/// Reads a regular file as a container would see it. `layers` are the image's layer directories, topmost
/// first. Symlinks are resolved here, because the kernel would follow them out of the image.
pub(super) fn read(layers: &[PathBuf], file: &Path) -> Option<String> {
    // For each directory below the root, down to the current one, its copies in the layers.
    let mut dirs: Vec<Vec<PathBuf>> = Vec::new();
    // The components that are still to be resolved, the next one last.
    let mut remaining = reversed_components(file);
    let mut symlinks = 0;

    while let Some(name) = remaining.pop() {
        if name == "/" {
            dirs.clear();
        } else if name == ".." {
            // At the root there is nothing to pop, so the path cannot leave the image.
            dirs.pop();
        } else if name != "." {
            let parent = dirs.last().map_or(layers, Vec::as_slice);
            match lookup(parent, &name)? {
                Entry::Directory(copies) => dirs.push(copies),
                Entry::Symlink(target) => {
                    if symlinks >= MAX_SYMLINKS {
                        tracing::debug!(file = %file.display(), "ignoring an image's file behind too many symlinks");
                        return None;
                    }
                    symlinks += 1;
                    remaining.extend(reversed_components(&target));
                }
                Entry::File { path, size } => {
                    // A path cannot continue below a regular file.
                    if !remaining.is_empty() {
                        return None;
                    }
                    return read_regular_file(&path, size);
                }
            }
        }
    }

    // The path ends at a directory.
    None
}

fn read_regular_file(path: &Path, size: u64) -> Option<String> {
    if size >= MAX_FILE_BYTES {
        tracing::debug!(path = %path.display(), size, "ignoring an image's file that is too large");
        return None;
    }
    match fs::read(path) {
        Ok(bytes) => Some(String::from_utf8_lossy_owned(bytes)),
        Err(error) => {
            tracing::debug!(path = %path.display(), %error, "ignoring an image's file that cannot be read");
            None
        }
    }
}

/// A directory entry as overlayfs would show it.
enum Entry {
    /// A directory, with its copies in the layers, topmost first.
    Directory(Vec<PathBuf>),
    /// A symlink, with its target.
    Symlink(PathBuf),
    /// A regular file, with its path on the host.
    File { path: PathBuf, size: u64 },
}

/// Looks up `name` in the copies of a directory. Returns `None` if it is missing, a whiteout or a special file.
fn lookup(parent_copies: &[PathBuf], name: &OsStr) -> Option<Entry> {
    let mut copies = Vec::new();
    for parent in parent_copies {
        let path = parent.join(name);
        let Ok(metadata) = path.symlink_metadata() else { continue };
        if metadata.is_dir() {
            copies.push(path);
            continue;
        }

        // Anything else hides the layers below it, and is itself hidden by a directory above it.
        if !copies.is_empty() {
            break;
        }
        if metadata.is_symlink() {
            return path.read_link().ok().map(Entry::Symlink);
        }
        return if metadata.is_file() { Some(Entry::File { path, size: metadata.len() }) } else { None };
    }

    if copies.is_empty() { None } else { Some(Entry::Directory(copies)) }
}

fn reversed_components(path: &Path) -> Vec<OsString> {
    path.iter().rev().map(OsString::from).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn symlinks_resolve_across_layers_and_stay_in_the_image() {
        let dir = tempfile::tempdir().unwrap();
        let layers = ["upper", "lower"].map(|name| dir.path().join(name));
        fs::create_dir_all(layers[0].join("etc")).unwrap();
        fs::create_dir_all(layers[1].join("store")).unwrap();
        fs::write(layers[1].join("store/passwd"), "inside").unwrap();
        fs::write(dir.path().join("host"), "outside").unwrap();
        symlink(dir.path(), layers[1].join("etc")).unwrap();
        for (name, target, expected) in [
            ("absolute", "/store/passwd", Some("inside")),
            ("relative", "../../../store/passwd", Some("inside")),
            ("escaping", "../../host", None),
            ("through-lower-link", "host", None),
            ("loop", "loop", None),
        ] {
            symlink(target, layers[0].join("etc").join(name)).unwrap();
            assert_eq!(read(&layers, &Path::new("/etc").join(name)).as_deref(), expected, "{name}");
        }
    }
}
