//! Writes tar entries into a layer directory.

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

use super::CHUNK_BYTES;
use super::fields::{TarEntryMetadata, device, times};
use super::sparse::{self, Extent};
use super::tree::{DirMtime, LayerTree, clean};
use super::xattrs::XattrWriter;
use crate::image::disk_space::DiskSpaceGuard;

const WHITEOUT_PREFIX: &[u8] = b".wh.";
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";
/// Files of at least this size start writeback immediately, so that disk I/O overlaps with extraction and the
/// layer's final sync is short.
const EARLY_WRITEBACK_BYTES: u64 = 1 << 20;
/// The disk space of a directory, and at most that of a file beyond its content.
const BLOCK_BYTES: u64 = 4096;

/// Writes the entries of one archive, in order.
pub(super) struct TarEntryWriter {
    tree: LayerTree,
    disk: DiskSpaceGuard,
    xattrs: XattrWriter,
    buffer: Vec<u8>,
}

impl TarEntryWriter {
    pub(super) fn new(tree: LayerTree, disk: DiskSpaceGuard) -> Self {
        Self { tree, disk, xattrs: XattrWriter::default(), buffer: vec![0; CHUNK_BYTES] }
    }

    /// Writes a tar entry at `path`, applying its PAX header.
    pub(super) fn write(
        &mut self,
        entry: &mut Entry<'_, impl Read>,
        path: &Path,
        pax_header: &[u8],
    ) -> io::Result<()> {
        let Some(kind) = entry_file_type(entry) else { return Ok(()) };
        let fields = TarEntryMetadata::from_header(entry.header())?;

        // Refuse a huge file before any of it is written. The size of a GNU sparse file is not charged, because it
        // includes the holes. Each component of the path may become a directory.
        let content_bytes = if is_gnu_sparse(entry) { 0 } else { entry.size() };
        let dir_bytes = BLOCK_BYTES * path.iter().count() as u64;
        self.disk.charge(content_bytes + dir_bytes + pax_header.len() as u64)?;

        // An entry without a name describes the layer's root directory.
        let Some(name) = path.file_name() else { return self.apply_dir_metadata(path, &fields, pax_header) };
        self.tree.enter(path.parent().unwrap_or(Path::new("")))?;

        if name.as_bytes() == OPAQUE_WHITEOUT {
            return self.tree.make_opaque(None);
        }
        if let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT_PREFIX) {
            return self.tree.whiteout(OsStr::from_bytes(hidden));
        }

        match kind {
            FileType::Directory => {
                self.tree.create_dir(name)?;
                self.apply_dir_metadata(path, &fields, pax_header)
            }
            FileType::RegularFile if entry.header().entry_type() == EntryType::Link => {
                self.write_hard_link(entry, path, name)
            }
            FileType::RegularFile => self.write_file(entry, name, &fields, pax_header),
            _ => self.write_special_file(entry, kind, name, &fields),
        }
    }

    /// Finishes the layer and returns the directories that had no archive entry.
    pub(super) fn finish(self) -> io::Result<Vec<PathBuf>> {
        self.xattrs.log_skipped();
        self.tree.finish()
    }

    fn apply_dir_metadata(
        &mut self,
        path: &Path,
        fields: &TarEntryMetadata,
        pax_header: &[u8],
    ) -> io::Result<()> {
        let dir = self.tree.open_dir(path)?;
        self.apply_metadata(&dir, fields, pax_header)?;
        self.tree.record_dir(path, DirMtime::Fixed(fields.mtime))
    }

    fn write_file(
        &mut self,
        entry: &mut Entry<'_, impl Read>,
        name: &OsStr,
        fields: &TarEntryMetadata,
        pax_header: &[u8],
    ) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = self.tree.replace(name, |parent| openat(parent, name, flags, Mode::from_raw_mode(0o600)))?;
        let file = File::from(fd);

        let stored = entry.size();
        let layout = sparse::layout(pax_header, entry, stored)?;
        for extent in layout.extents {
            self.copy_extent(entry, &file, extent)?;
        }

        // A sparse file may end with a hole, which no write has covered.
        if let Some(size) = layout.size {
            file.set_len(size)?;
        } else if is_gnu_sparse(entry) {
            file.set_len(stored)?;
        }

        if stored >= EARLY_WRITEBACK_BYTES {
            // `DONTNEED` starts writeback; pages that are being written stay in the page cache. It is only a hint,
            // so a failure does not matter.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }

        self.apply_metadata(&file, fields, pax_header)?;
        Ok(futimens(&file, &times(fields.mtime))?)
    }

    fn copy_extent(
        &mut self,
        content: &mut Entry<'_, impl Read>,
        file: &File,
        extent: Extent,
    ) -> io::Result<()> {
        // The `tar` crate reads the holes of these files as zeros, with which one header could fill the disk.
        let has_holes = is_gnu_sparse(content);
        let mut offset = extent.offset;
        let mut remaining = extent.length;

        while remaining > 0 {
            let chunk_size = usize::try_from(remaining).unwrap_or(usize::MAX).min(CHUNK_BYTES);
            let chunk = &mut self.buffer[..chunk_size];
            content.read_exact(chunk)?;

            let is_hole = has_holes && chunk.iter().all(|byte| *byte == 0);
            if !is_hole {
                // Other writers share the disk, so the space that was free for the whole file may be gone.
                self.disk.charge(BLOCK_BYTES.max(chunk_size as u64))?;
                file.write_all_at(chunk, offset)?;
            }
            offset = offset.saturating_add(chunk_size as u64);
            remaining -= chunk_size as u64;
        }
        Ok(())
    }

    fn apply_metadata(
        &mut self,
        file: &impl AsFd,
        fields: &TarEntryMetadata,
        pax_header: &[u8],
    ) -> io::Result<()> {
        fchown(file, fields.uid, fields.gid)?;
        // Set the mode and xattrs after the owner, because `chown` clears the setuid bit and file capabilities.
        fchmod(file, fields.mode)?;
        if let Some(ownership) = fields.unmapped {
            ownership.remember(file);
        }
        self.xattrs.set(file, pax_header)
    }

    fn write_hard_link(&self, entry: &Entry<'_, impl Read>, path: &Path, name: &OsStr) -> io::Result<()> {
        let target = clean(&link_target(entry)?);
        // Skip a hard link to itself, which GNU tar writes for a file that was listed twice.
        if target == path {
            return Ok(());
        }
        let target_name = target.file_name().ok_or(io::ErrorKind::InvalidData)?;
        let dir = self.tree.open_dir(target.parent().unwrap_or(Path::new("")))?;
        self.tree.replace(name, |parent| linkat(&dir, target_name, parent, name, AtFlags::empty()))
    }

    /// Creates a symlink, device node or FIFO.
    fn write_special_file(
        &self,
        entry: &Entry<'_, impl Read>,
        kind: FileType,
        name: &OsStr,
        fields: &TarEntryMetadata,
    ) -> io::Result<()> {
        if kind == FileType::Symlink {
            let target = link_target(entry)?;
            self.tree.replace(name, |parent| symlinkat(&target, parent, name))?;
        } else if kind != FileType::Fifo && kube_node_host::user_namespace::is_nested() {
            // A user namespace cannot create device nodes.
            return Ok(());
        } else {
            let device = device(entry.header())?;
            self.tree.replace(name, |parent| mknodat(parent, name, kind, fields.mode, device))?;
            // Set the mode explicitly, because `mknod` applies the umask.
            chmodat(self.tree.parent(), name, fields.mode, AtFlags::empty())?;
        }
        chownat(self.tree.parent(), name, fields.uid, fields.gid, AtFlags::SYMLINK_NOFOLLOW)?;
        Ok(utimensat(self.tree.parent(), name, &times(fields.mtime), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// Returns the file type that a tar entry creates, counting a hard link as a regular file, or `None` for
/// entries such as global headers.
fn entry_file_type(entry: &Entry<'_, impl Read>) -> Option<FileType> {
    Some(match entry.header().entry_type() {
        // The V7 tar format has no directory type and uses a trailing slash instead.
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

fn is_gnu_sparse(entry: &Entry<'_, impl Read>) -> bool {
    entry.header().entry_type().is_gnu_sparse()
}

fn link_target(entry: &Entry<'_, impl Read>) -> io::Result<PathBuf> {
    Ok(entry.link_name()?.ok_or(io::ErrorKind::InvalidData)?.into_owned())
}
