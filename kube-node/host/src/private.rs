//! Files and folders for nobody but this user: they tell of containers, and the environments of those hold secrets.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Makes a folder, with its parents, and closes it to others, also when it is there.
pub fn private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o700))
}

/// Makes a file, or empties it.
pub fn private_file(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

/// Replaces a file's content as a whole: whenever the machine stops, the file has the old content or the new one. Two writers of one file must take
/// turns.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let fill = || {
        let mut file = private_file(Path::new(&fresh))?;
        file.write_all(content)?;
        // Otherwise the name could be on the disk before the content.
        file.sync_data()?;
        fs::rename(&fresh, path)
    };
    fill().inspect_err(|_| {
        // On a full disk it would take the room that is needed to get well.
        let _none = fs::remove_file(&fresh);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_43_what_is_there_is_closed_too() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, file) = (dir.path().join("a/b"), dir.path().join("a/b/c.json"));
        fs::create_dir_all(&folder).unwrap();
        fs::write(&file, "old").unwrap();
        fs::write(folder.join("c.json.new"), "left over").unwrap();
        private_folder(&folder).unwrap();
        replace(&file, b"new").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&folder), mode(&file)), (0o700, 0o600));
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
    }
}
