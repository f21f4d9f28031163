//! Populates an image `VOLUME` with the image's content at that path.

use std::fs::{self, FileTimes};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use kube_node_host::oci::Mount;
use rustix::fs::{CWD, FileType, Mode, XattrFlags, lgetxattr, llistxattr, lsetxattr, mknodat};

use super::resolve::RootDir;
use super::{ErrorContext, Result};

/// The kernel's size limit for an xattr name list and for an xattr value.
const MAX_XATTR_BYTES: usize = 64 << 10;

/// Creates a mount's source directory as a copy of the rootfs content at its destination, or empty if there
/// is none.
///
/// The container has no processes yet, so neither tree can change concurrently, and it is enough not to
/// follow symlinks.
pub(super) fn copy_up(root: &RootDir, mount: &Mount) -> Result<()> {
    let context = || format!("copy the image's {} to its volume", mount.destination.display());
    fs::create_dir_all(&mount.source).during(context)?;
    let Some(found) = root.find(&mount.destination).during(context)? else { return Ok(()) };
    copy_tree(Path::new(&format!("/proc/self/fd/{}/.", found.as_raw_fd())), &mount.source).during(context)
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    let mut dirs = vec![PathBuf::new()];
    let mut next = 0;
    while let Some(dir) = dirs.get(next).cloned() {
        for entry in fs::read_dir(from.join(&dir))? {
            let name = dir.join(entry?.file_name());
            let source = from.join(&name);
            let target = to.join(&name);

            let meta = fs::symlink_metadata(&source)?;
            if meta.is_dir() {
                fs::create_dir(&target)?;
                dirs.push(name);
            } else {
                copy_file(&source, &target, &meta)?;
            }
        }
        // Copy a directory's metadata after its content, because adding entries changes its mtime.
        copy_metadata(&from.join(&dir), &to.join(&dir))?;
        next += 1;
    }
    Ok(())
}

/// Copies a file of any type but a directory, with its metadata.
fn copy_file(from: &Path, to: &Path, meta: &fs::Metadata) -> io::Result<()> {
    match FileType::from_raw_mode(meta.mode()) {
        FileType::RegularFile => {
            fs::copy(from, to)?;
        }
        FileType::Symlink => symlink(fs::read_link(from)?, to)?,
        other => mknodat(CWD, to, other, Mode::empty(), meta.rdev())?,
    }
    copy_metadata(from, to)
}

fn copy_metadata(from: &Path, to: &Path) -> io::Result<()> {
    let meta = fs::symlink_metadata(from)?;
    // Set the owner first, because `chown` clears setuid bits and file capabilities.
    lchown(to, Some(meta.uid()), Some(meta.gid()))?;
    if !meta.is_symlink() {
        fs::set_permissions(to, meta.permissions())?;
        copy_xattrs(from, to);
    }

    let modified = meta.modified()?;
    fs::set_times_nofollow(to, FileTimes::new().set_accessed(modified).set_modified(modified))
}

/// Copies xattrs, ignoring those that the target filesystem rejects.
fn copy_xattrs(from: &Path, to: &Path) {
    let mut names = vec![0; MAX_XATTR_BYTES];
    let length = llistxattr(from, &mut names[..]).unwrap_or(0);
    names.truncate(length);
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; MAX_XATTR_BYTES];
        let Ok(length) = lgetxattr(from, name, &mut value[..]) else { continue };
        value.truncate(length);
        let _ignored = lsetxattr(to, name, &value, XattrFlags::empty());
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileTypeExt, PermissionsExt};

    use super::*;

    #[test]
    fn volume_copy_up_preserves_files_without_following_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        fs::create_dir_all(at("root/real/inner")).unwrap();
        fs::write(at("root/real/inner/file"), "text").unwrap();
        fs::set_permissions(at("root/real"), fs::Permissions::from_mode(0o1770)).unwrap();
        mknodat(CWD, at("root/real/pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        symlink("/real", at("root/data")).unwrap();
        symlink(dir.path(), at("root/real/out")).unwrap();
        let root = RootDir::open(&at("root")).unwrap();
        for (destination, source) in [("/data", "copy"), ("/missing", "empty")] {
            copy_up(
                &root,
                &Mount {
                    destination: destination.into(),
                    kind: "bind".into(),
                    source: at(source),
                    options: Vec::new(),
                },
            )
            .unwrap();
        }
        let meta = |path: &str| fs::symlink_metadata(at(path)).unwrap();
        assert_eq!(fs::read_to_string(at("copy/inner/file")).unwrap(), "text");
        assert_eq!(
            (meta("copy").mode() & 0o7777, meta("copy").mtime_nsec()),
            (0o1770, meta("root/real").mtime_nsec())
        );
        assert!(meta("copy/out").is_symlink() && meta("copy/pipe").file_type().is_fifo());
        assert_eq!(fs::read_dir(at("empty")).unwrap().count(), 0);
    }
}
