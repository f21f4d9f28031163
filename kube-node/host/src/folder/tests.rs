use std::{fs, os::unix::fs::symlink, path::Path};

use rustix::fs::{CWD, FileType, Mode, OFlags, mkdirat, mknodat, openat};

use super::*;

const OPEN: Access = Access { mode: 0o755, owner: None, group: None };

/// A folder `in` with everything that could lead to `out` beside it.
fn tree() -> (tempfile::TempDir, Folder) {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    fs::create_dir_all(at("in/folder")).unwrap();
    fs::create_dir(at("out")).unwrap();
    fs::write(at("out/file"), "secret").unwrap();
    fs::write(at("in/folder/file"), "plain").unwrap();
    symlink(at("out"), at("in/absolute")).unwrap();
    symlink("../out", at("in/relative")).unwrap();
    symlink("folder", at("in/inner")).unwrap();
    mknodat(CWD, at("in/pipe"), FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
    let folder = Folder::open(&at("in")).unwrap();
    (dir, folder)
}

#[test]
fn nothing_leads_out_and_nothing_waits() {
    let (dir, folder) = tree();
    assert_eq!(folder.read(Path::new("folder/file"), 5).unwrap().as_deref(), Some(&b"plain"[..]));
    assert_eq!(folder.read(Path::new("folder/file"), 4).unwrap(), None, "longer than expected");
    for path in ["absolute/file", "relative/file", "../out/file", "inner/file", "/no/such"] {
        folder.read(Path::new(path), 6).unwrap_err();
        folder.find(Path::new(path)).unwrap_err();
        folder.create(Path::new(path), b"", OPEN).unwrap_err();
    }
    for path in ["absolute", "relative", "inner", "pipe", ".."] {
        folder.folder(Path::new(path)).unwrap_err();
        folder.make(&Path::new(path).join("new"), OPEN).unwrap_err();
        assert!(!folder.read(Path::new(path), 0).is_ok_and(|data| data.is_some()), "{path}");
    }
    assert_eq!(fs::read_dir(dir.path().join("out")).unwrap().count(), 1);
}

#[test]
fn removing_takes_links_and_not_what_they_point_to() {
    let (dir, folder) = tree();
    for name in folder.names().unwrap() {
        folder.remove(&name.unwrap()).unwrap();
    }
    folder.remove(OsStr::new("none")).expect("it is gone already");
    assert_eq!(folder.names().unwrap().count(), 0);
    assert_eq!(fs::read_to_string(dir.path().join("out/file")).unwrap(), "secret");
}

#[test]
fn folders_without_end_are_removed() {
    let (dir, folder) = tree();
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let mut here = openat(&folder, "folder", flags, Mode::empty()).unwrap();
    // Deeper than any path can name, and than a process may have files open.
    for _ in 0..1500 {
        mkdirat(&here, "nested", Mode::from_raw_mode(0o700)).unwrap();
        mkdirat(&here, ".1", Mode::from_raw_mode(0o700)).unwrap();
        here = openat(&here, "nested", flags, Mode::empty()).unwrap();
    }
    folder.remove(OsStr::new("folder")).unwrap();
    assert!(!dir.path().join("in/folder").exists());
}

#[test]
fn what_is_mounted_stays() {
    if !test_support::require_root() {
        return;
    }
    let (dir, folder) = tree();
    let disk = dir.path().join("in/folder/disk");
    fs::create_dir(&disk).unwrap();
    let source = dir.path().join("out");
    rustix::mount::mount_bind(&source, &disk).unwrap();
    let removed = folder.remove(OsStr::new("folder"));
    let entered = folder.folder(Path::new("folder/disk"));
    rustix::mount::unmount(&disk, rustix::mount::UnmountFlags::DETACH).unwrap();
    removed.unwrap_err();
    entered.unwrap_err();
    assert_eq!(fs::read_to_string(source.join("file")).unwrap(), "secret");
}
