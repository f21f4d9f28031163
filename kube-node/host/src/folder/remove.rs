//! Safe removal of directories with untrusted content.

use std::{ffi::OsStr, io, path::Path};

use rustix::{
    fs::{AtFlags, renameat, unlinkat},
    io::Errno,
};

use super::Folder;

/// How often a folder is gone through before it counts as one that somebody keeps filling. One nested so deeply is emptied by several calls.
const ROUNDS: usize = 100_000;

impl Folder {
    /// Removes what is by this name, with everything in it; that there is nothing is fine. What is mounted there is an error and keeps its
    /// content.
    ///
    /// Nested folders are moved up and emptied there: whoever nests them without end costs neither stack nor open files.
    pub fn remove(&self, name: &OsStr) -> io::Result<()> {
        if self.unlink(name)? || self.unlink_folder(name)? {
            return Ok(());
        }
        let (folder, mut lifted) = (self.folder(Path::new(name))?, 0);
        for _ in 0..ROUNDS {
            folder.thin_out(&mut lifted)?;
            if self.unlink_folder(name)? {
                return Ok(());
            }
        }
        Err(Errno::NOTEMPTY.into())
    }

    /// Removes what is in this folder, but for the content of its folders' folders, which moves up into this one.
    fn thin_out(&self, lifted: &mut u64) -> io::Result<()> {
        for name in self.names()? {
            let name = name?;
            if self.unlink(&name)? || self.unlink_folder(&name)? {
                continue;
            }
            let below = self.folder(Path::new(&name))?;
            for inner in below.names()? {
                let inner = inner?;
                if !below.unlink(&inner)? && !below.unlink_folder(&inner)? {
                    self.lift(&below, &inner, lifted)?;
                }
            }
            // Should somebody have put something in, the next round finds it.
            self.unlink_folder(&name)?;
        }
        Ok(())
    }

    /// Moves a folder out of one of this folder's, under a name that is free.
    fn lift(&self, from: &Self, name: &OsStr, lifted: &mut u64) -> io::Result<()> {
        loop {
            *lifted += 1;
            match renameat(from, name, self, format!(".{lifted}")) {
                Err(Errno::EXIST | Errno::NOTEMPTY | Errno::NOTDIR) => {}
                Err(Errno::NOENT) => return Ok(()),
                moved => return Ok(moved?),
            }
        }
    }

    /// Removes anything but a folder; false when it is one.
    fn unlink(&self, name: &OsStr) -> io::Result<bool> {
        match unlinkat(self, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => Ok(false),
            Ok(()) | Err(Errno::NOENT) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes an empty folder; false when there is something in it.
    fn unlink_folder(&self, name: &OsStr) -> io::Result<bool> {
        match unlinkat(self, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY | Errno::EXIST) => Ok(false),
            Ok(()) | Err(Errno::NOENT) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}
