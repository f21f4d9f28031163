use std::{fs, os::unix::fs::symlink, path::Path};

use rustix::fs::{CWD, FileType, Mode, OFlags, mkdirat, mknodat, openat};

use super::*;

const MODE_0755: FileModeAndOwner = FileModeAndOwner { mode: 0o755, owner: None, group: None };

/// Creates a directory `in` that contains a FIFO and symlinks, some pointing to the sibling directory `out`.
fn tree() -> (tempfile::TempDir, SafeDir) {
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
    let safe_dir = SafeDir::open(&at("in")).unwrap();
    (dir, safe_dir)
}

#[test]
fn safe_dir_rejects_escapes_and_never_blocks_on_fifo() {
    let (dir, safe_dir) = tree();
    assert_eq!(safe_dir.read(Path::new("folder/file"), 5).unwrap().as_deref(), Some(&b"plain"[..]));
    assert_eq!(safe_dir.read(Path::new("folder/file"), 4).unwrap(), None, "longer than expected");
    for path in ["absolute/file", "relative/file", "../out/file", "inner/file", "/no/such"] {
        safe_dir.read(Path::new(path), 6).unwrap_err();
        safe_dir.open_path(Path::new(path)).unwrap_err();
        safe_dir.create_file(Path::new(path), b"", MODE_0755).unwrap_err();
    }
    for path in ["absolute", "relative", "inner", "pipe", ".."] {
        safe_dir.open_dir(Path::new(path)).unwrap_err();
        safe_dir.create_dir(&Path::new(path).join("new"), MODE_0755).unwrap_err();
        assert!(!safe_dir.read(Path::new(path), 0).is_ok_and(|data| data.is_some()), "{path}");
    }
    assert_eq!(fs::read_dir(dir.path().join("out")).unwrap().count(), 1);
}

#[test]
fn remove_unlinks_symlinks_without_following_them() {
    let (dir, safe_dir) = tree();
    for name in safe_dir.entry_names().unwrap() {
        safe_dir.remove(&name.unwrap()).unwrap();
    }
    safe_dir.remove(OsStr::new("none")).expect("it is gone already");
    assert_eq!(safe_dir.entry_names().unwrap().count(), 0);
    assert_eq!(fs::read_to_string(dir.path().join("out/file")).unwrap(), "secret");
}

#[test]
fn remove_handles_deeply_nested_directories() {
    let (dir, safe_dir) = tree();
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let mut here = openat(&safe_dir, "folder", flags, Mode::empty()).unwrap();
    // Nest deeper than both the path length limit and the open file limit allow.
    for _ in 0..1500 {
        mkdirat(&here, "nested", Mode::from_raw_mode(0o700)).unwrap();
        mkdirat(&here, ".1", Mode::from_raw_mode(0o700)).unwrap();
        here = openat(&here, "nested", flags, Mode::empty()).unwrap();
    }
    safe_dir.remove(OsStr::new("folder")).unwrap();
    assert!(!dir.path().join("in/folder").exists());
}

#[test]
fn remove_fails_on_mount_point_and_keeps_its_content() {
    if !test_support::require_root() {
        return;
    }
    let (dir, safe_dir) = tree();
    let disk = dir.path().join("in/folder/disk");
    fs::create_dir(&disk).unwrap();
    let source = dir.path().join("out");
    rustix::mount::mount_bind(&source, &disk).unwrap();
    let removed = safe_dir.remove(OsStr::new("folder"));
    let entered = safe_dir.open_dir(Path::new("folder/disk"));
    rustix::mount::unmount(&disk, rustix::mount::UnmountFlags::DETACH).unwrap();
    removed.unwrap_err();
    entered.unwrap_err();
    assert_eq!(fs::read_to_string(source.join("file")).unwrap(), "secret");
}
