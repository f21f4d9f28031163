//! Writing the entries of an archive.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{
    Advice, AtFlags, FileType, Mode, OFlags, chmodat, chownat, fadvise, fchmod, fchown, futimens, linkat,
    mknodat, openat, symlinkat, utimensat,
};
use tar::{Entry, EntryType};

use super::CHUNK;
use super::attributes::Attributes;
use super::fields::{Fields, device, times};
use super::sparse;
use super::tree::{Tree, clean};

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
/// From this size on a file's writeback is started at once, so that the disk works meanwhile and the layer's sync finds little to do.
const LARGE: u64 = 1 << 20;

pub(super) struct Writer {
    tree: Tree,
    attributes: Attributes,
    buffer: Vec<u8>,
}

impl Writer {
    pub(super) fn new(tree: Tree) -> Self {
        Self { tree, attributes: Attributes::default(), buffer: vec![0; CHUNK] }
    }

    /// Writes an entry with this extended header at `path`.
    pub(super) fn write(
        &mut self,
        entry: &mut Entry<'_, impl Read>,
        path: &Path,
        extended: &[u8],
    ) -> io::Result<()> {
        let Some(kind) = kind(entry) else { return Ok(()) };
        let fields = Fields::of(entry.header())?;
        let Some(name) = path.file_name() else { return self.folder(path, &fields, extended) };
        self.tree.enter(path.parent().unwrap_or(Path::new("")))?;
        if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT) {
            let is_opaque = name.as_bytes() == OPAQUE;
            return if is_opaque {
                self.tree.make_opaque(None)
            } else {
                self.tree.whiteout(OsStr::from_bytes(hidden))
            };
        }
        match kind {
            FileType::Directory => {
                self.tree.make_folder(name).and_then(|()| self.folder(path, &fields, extended))
            }
            FileType::RegularFile if entry.header().entry_type() == EntryType::Link => {
                self.link(entry, path, name)
            }
            FileType::RegularFile => self.file(entry, name, &fields, extended),
            _ => self.special(entry, kind, name, &fields),
        }
    }

    /// The folders that the archive did not name.
    pub(super) fn finish(self) -> io::Result<Vec<PathBuf>> {
        self.attributes.tell();
        self.tree.finish()
    }

    fn folder(&mut self, path: &Path, fields: &Fields, extended: &[u8]) -> io::Result<()> {
        let folder = self.tree.folder(path)?;
        self.describe(&folder, fields, extended)?;
        self.tree.remember(path, Some(fields.mtime))
    }

    fn file(
        &mut self,
        entry: &mut Entry<'_, impl Read>,
        name: &OsStr,
        fields: &Fields,
        extended: &[u8],
    ) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = File::from(
            self.tree.replace(name, |parent| openat(parent, name, flags, Mode::from_raw_mode(0o600)))?,
        );
        let stored = entry.size();
        let layout = sparse::layout(extended, entry, stored)?;
        layout.pieces.into_iter().try_for_each(|piece| self.copy(entry, &file, piece))?;
        layout.size.map_or(Ok(()), |size| file.set_len(size))?;
        if entry.size() >= LARGE {
            // Pages that are being written stay in the cache.
            let _only_advice = fadvise(&file, 0, None, Advice::DontNeed);
        }
        self.describe(&file, fields, extended)?;
        Ok(futimens(&file, &times(fields.mtime))?)
    }

    fn copy(
        &mut self,
        content: &mut impl Read,
        file: &File,
        (mut offset, mut left): (u64, u64),
    ) -> io::Result<()> {
        while left > 0 {
            let piece = &mut self.buffer[..usize::try_from(left).map_or(CHUNK, |left| left.min(CHUNK))];
            content.read_exact(piece)?;
            file.write_all_at(piece, offset)?;
            (offset, left) = (offset.saturating_add(piece.len() as u64), left - piece.len() as u64);
        }
        Ok(())
    }

    fn describe(&mut self, file: &impl AsFd, fields: &Fields, extended: &[u8]) -> io::Result<()> {
        fchown(file, fields.uid, fields.gid)?;
        // After the owner, because changing the owner clears the set-user-id bit and capabilities.
        fchmod(file, fields.mode)?;
        self.attributes.set(file, extended)
    }

    fn link(&self, entry: &Entry<'_, impl Read>, path: &Path, name: &OsStr) -> io::Result<()> {
        let target = clean(&link_target(entry)?);
        // GNU tar writes this for a file that it was given twice.
        if target == path {
            return Ok(());
        }
        let target_name = target.file_name().ok_or(io::ErrorKind::InvalidData)?;
        let folder = self.tree.folder(target.parent().unwrap_or(Path::new("")))?;
        self.tree.replace(name, |parent| linkat(&folder, target_name, parent, name, AtFlags::empty()))
    }

    /// A symbolic link, a device or a FIFO.
    fn special(
        &self,
        entry: &Entry<'_, impl Read>,
        kind: FileType,
        name: &OsStr,
        fields: &Fields,
    ) -> io::Result<()> {
        if kind == FileType::Symlink {
            let target = link_target(entry)?;
            self.tree.replace(name, |parent| symlinkat(&target, parent, name))?;
        } else {
            let device = device(entry.header())?;
            self.tree.replace(name, |parent| mknodat(parent, name, kind, fields.mode, device))?;
            // Whatever the umask.
            chmodat(self.tree.parent(), name, fields.mode, AtFlags::empty())?;
        }
        chownat(self.tree.parent(), name, fields.uid, fields.gid, AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(utimensat(self.tree.parent(), name, &times(fields.mtime), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// What an entry makes, a hard link counting as a file; `None` for those that make nothing, as global headers.
fn kind(entry: &Entry<'_, impl Read>) -> Option<FileType> {
    Some(match entry.header().entry_type() {
        // The oldest format has no type for folders.
        EntryType::Regular if entry.path_bytes().ends_with(b"/") => FileType::Directory,
        EntryType::Directory => FileType::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse | EntryType::Link => {
            FileType::RegularFile
        }
        EntryType::Symlink => FileType::Symlink,
        EntryType::Char => FileType::CharacterDevice,
        EntryType::Block => FileType::BlockDevice,
        EntryType::Fifo => FileType::Fifo,
        _ => return None,
    })
}

fn link_target(entry: &Entry<'_, impl Read>) -> io::Result<PathBuf> {
    Ok(entry.link_name()?.ok_or(io::ErrorKind::InvalidData)?.into_owned())
}
