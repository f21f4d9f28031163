//! Single files that are bind-mounted into containers: `/etc/hosts` and the termination message file.

use std::{
    fs::{OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use crate::host::files::{create_parent_dir, open_shared};

/// Overwrites a file that is shared with containers, whatever they left in it, and creates it if it is missing.
pub(super) fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    create_parent_dir(path)?;

    // Write in place instead of replacing the file, because running containers have this inode mounted.
    let mut file = open_shared(path, OpenOptions::new().write(true).create(true).truncate(false))?;
    file.write_all(content)?;

    // Truncate last, so that they never read an empty file, and only if needed: on ext4 it can start a disk write.
    let length = content.len() as u64;
    if file.metadata()?.len() > length {
        file.set_len(length)?;
    }
    file.set_permissions(Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn hosts_file_is_never_empty_while_rewritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("hosts");
        let rewrite = || write(&path, b"localhost", 0o644).unwrap();
        rewrite();

        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (0..5000).for_each(|_| rewrite()));
            while !writer.is_finished() {
                assert_eq!(std::fs::read_to_string(&path).unwrap(), "localhost");
            }
        });
    }

    #[test]
    fn open_shared_accepts_only_regular_files() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        write(&at("in/hosts"), b"long content", 0o644).unwrap();
        write(&at("in/hosts"), b"short", 0o600).unwrap();
        assert_eq!(std::fs::read_to_string(at("in/hosts")).unwrap(), "short");
        assert_eq!(std::fs::metadata(at("in/hosts")).unwrap().permissions().mode() & 0o777, 0o600);
        symlink(at("in/hosts"), at("link")).unwrap();
        let pipe = rustix::fs::mknodat(
            rustix::fs::CWD,
            at("pipe"),
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::from_raw_mode(0o600),
            0,
        );
        pipe.unwrap();
        for name in ["link", "pipe", "in"] {
            open_shared(&at(name), OpenOptions::new().read(true)).unwrap_err();
            write(&at(name), b"changed", 0o644).unwrap_err();
        }
        assert_eq!(std::fs::read_to_string(at("in/hosts")).unwrap(), "short");
    }
}
