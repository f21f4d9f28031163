//! The first content of an image's `VOLUME`.

use std::fs::{self, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use kube_node_host::oci::Mount;
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr, lsetxattr,
    mknodat, utimensat,
};

use super::resolve::Root;
use super::{During, Result};

/// The kernel's limit for a list of extended attributes, and for one's value.
const ATTRIBUTES: usize = 64 << 10;

/// Makes a mount's source as a copy of what the root has at its destination, or empty.
///
/// No process of the container exists yet, so nothing changes on either side meanwhile, and it is enough to follow no link.
pub(super) fn up(root: &Root, mount: &Mount) -> Result<()> {
    let what = || format!("copy the image's {} to its volume", mount.destination.display());
    fs::create_dir_all(&mount.source).during(what)?;
    let Some(found) = root.find(&mount.destination).during(what)? else { return Ok(()) };
    tree(Path::new(&format!("/proc/self/fd/{}/.", found.as_raw_fd())), &mount.source).during(what)
}

fn tree(from: &Path, to: &Path) -> io::Result<()> {
    let (mut folders, mut next) = (vec![PathBuf::new()], 0);
    while let Some(folder) = folders.get(next).cloned() {
        for entry in fs::read_dir(from.join(&folder))? {
            let name = folder.join(entry?.file_name());
            if one(&from.join(&name), &to.join(&name))? {
                folders.push(name);
            }
        }
        // After its content, which changes its time.
        attributes(&from.join(&folder), &to.join(&folder))?;
        next += 1;
    }
    Ok(())
}

/// Copies one entry; true for a folder, which is still to be filled.
fn one(from: &Path, to: &Path) -> io::Result<bool> {
    let meta = fs::symlink_metadata(from)?;
    match FileType::from_raw_mode(meta.mode()) {
        FileType::Directory => return fs::create_dir(to).map(|()| true),
        FileType::RegularFile => _ = fs::copy(from, to)?,
        FileType::Symlink => symlink(fs::read_link(from)?, to)?,
        other => mknodat(CWD, to, other, Mode::empty(), meta.rdev())?,
    }
    attributes(from, to).map(|()| false)
}

fn attributes(from: &Path, to: &Path) -> io::Result<()> {
    let meta = fs::symlink_metadata(from)?;
    // The owner first: a change of that takes set-user-id bits and capabilities away.
    lchown(to, Some(meta.uid()), Some(meta.gid()))?;
    if !meta.is_symlink() {
        fs::set_permissions(to, meta.permissions())?;
        extended_attributes(from, to);
    }
    Ok(utimensat(CWD, to, &times(&meta), AtFlags::SYMLINK_NOFOLLOW)?)
}

/// As far as the file system takes them.
fn extended_attributes(from: &Path, to: &Path) {
    let mut names = vec![0; ATTRIBUTES];
    let length = llistxattr(from, &mut names[..]).unwrap_or(0);
    names.truncate(length);
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; ATTRIBUTES];
        let Ok(length) = lgetxattr(from, name, &mut value[..]) else { continue };
        value.truncate(length);
        let _refused = lsetxattr(to, name, &value, XattrFlags::empty());
    }
}

fn times(meta: &Metadata) -> Timestamps {
    let changed = Timespec { tv_sec: meta.mtime(), tv_nsec: meta.mtime_nsec() };
    Timestamps { last_access: changed, last_modification: changed }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileTypeExt, PermissionsExt};

    use super::*;

    #[test]
    fn a_volume_gets_the_images_files_and_nothing_that_links_lead_to() {
        let folder = tempfile::tempdir().unwrap();
        let at = |path: &str| folder.path().join(path);
        fs::create_dir_all(at("root/real/inner")).unwrap();
        fs::write(at("root/real/inner/file"), "text").unwrap();
        fs::set_permissions(at("root/real"), fs::Permissions::from_mode(0o1770)).unwrap();
        mknodat(CWD, at("root/real/pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
        symlink("/real", at("root/data")).unwrap();
        symlink(folder.path(), at("root/real/out")).unwrap();
        let root = Root::open(&at("root")).unwrap();
        for (destination, source) in [("/data", "copy"), ("/missing", "empty")] {
            up(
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
