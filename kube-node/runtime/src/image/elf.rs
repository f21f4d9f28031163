//! Finds the interpreter and shared libraries that a dynamically linked ELF binary needs.
//!
//! The names of the constants are those of `elf(5)`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The dynamic linker's default library search path on common distributions.
const LIBRARY_DIRS: [&str; 10] = [
    "/lib64",
    "/usr/lib64",
    "/lib/x86_64-linux-gnu",
    "/usr/lib/x86_64-linux-gnu",
    "/lib/aarch64-linux-gnu",
    "/usr/lib/aarch64-linux-gnu",
    "/lib",
    "/usr/lib",
    "/usr/local/lib",
    "/usr/local/lib64",
];

/// The start of an ELF file: the magic number, `ELFCLASS64` and `ELFDATA2LSB` (little-endian).
const IDENTIFICATION: [u8; 6] = *b"\x7fELF\x02\x01";

// Field offsets in the file header.
const E_MACHINE: u64 = 18;
const E_PHOFF: u64 = 32;
const E_PHENTSIZE: u64 = 54;
const E_PHNUM: u64 = 56;

// Field offsets in a program header.
const P_OFFSET: u64 = 8;
const P_VADDR: u64 = 16;
const P_FILESZ: u64 = 32;

// Segment types.
const PT_LOAD: u32 = 1;
const PT_DYNAMIC: u32 = 2;
const PT_INTERP: u32 = 3;

// The size of an entry in the dynamic segment, the offset of its value, and its tags.
const DYNAMIC_ENTRY_BYTES: u64 = 16;
const D_VAL: u64 = 8;
const DT_NEEDED: u64 = 1;
const DT_STRTAB: u64 = 5;

/// The maximum length of a path, including its terminating NUL.
const PATH_MAX: usize = 4096;

/// Returns the interpreter and the transitive shared libraries of `program` as `(container path, host path)`
/// pairs, excluding the binary itself. The list is empty for a static binary.
///
/// # Errors
/// Fails if a file is unreadable, is not a 64-bit little-endian ELF file, or needs a library that cannot be found.
pub fn program_files(program: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut found: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    let mut queue = VecDeque::from([program.to_owned()]);

    while let Some(path) = queue.pop_front() {
        let Some(elf) = ElfFile::parse(File::open(&path)?) else {
            return Err(invalid(&path, "not a 64-bit ELF file"));
        };

        for name in elf.dependencies() {
            let Some(library) = find_library(&name, &elf) else {
                return Err(invalid(&path, &format!("needs {name}, which is not installed")));
            };
            // The container needs the file under the name that the linker looks for, which may be a symlink.
            if let Entry::Vacant(slot) = found.entry(library) {
                let real = fs::canonicalize(slot.key())?;
                queue.push_back(real.clone());
                slot.insert(real);
            }
        }
    }
    Ok(found.into_iter().collect())
}

fn invalid(path: &Path, reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()))
}

/// Finds a library for `dependent`. Libraries of other architectures, which a multiarch host has too, are skipped.
fn find_library(name: &str, dependent: &ElfFile) -> Option<PathBuf> {
    if name.starts_with('/') {
        let path = PathBuf::from(name);
        return if path.exists() { Some(path) } else { None };
    }

    let machine = dependent.machine();
    LIBRARY_DIRS.iter().map(|dir| Path::new(dir).join(name)).find(|path| machine_of(path) == machine)
}

/// Returns the architecture of the ELF file at `path`, or `None` if there is no such file.
fn machine_of(path: &Path) -> Option<u16> {
    let file = File::open(path).ok()?;
    ElfFile::parse(file)?.machine()
}

/// An ELF file, read on demand because only a few hundred bytes of it matter. Its methods return `None` for
/// whatever is missing or cannot be read.
struct ElfFile {
    file: File,
    segments: Vec<Segment>,
}

/// A program header.
struct Segment {
    kind: u32,
    file_offset: u64,
    virtual_address: u64,
    file_size: u64,
}

/// An entry of the dynamic segment.
struct DynamicEntry {
    tag: u64,
    value: u64,
}

impl ElfFile {
    fn parse(file: File) -> Option<Self> {
        let mut elf = Self { file, segments: Vec::new() };
        if elf.read_bytes(0)? != IDENTIFICATION {
            return None;
        }

        let table_offset = elf.read_u64(E_PHOFF)?;
        let header_size = u64::from(elf.read_u16(E_PHENTSIZE)?);
        let header_count = u64::from(elf.read_u16(E_PHNUM)?);
        for index in 0..header_count {
            let offset = table_offset.checked_add(header_size.checked_mul(index)?)?;
            let segment = Segment {
                kind: elf.read_u32(offset)?,
                file_offset: elf.read_u64(offset + P_OFFSET)?,
                virtual_address: elf.read_u64(offset + P_VADDR)?,
                file_size: elf.read_u64(offset + P_FILESZ)?,
            };
            elf.segments.push(segment);
        }
        Some(elf)
    }

    /// Returns the architecture.
    fn machine(&self) -> Option<u16> {
        self.read_u16(E_MACHINE)
    }

    /// Returns the path of the interpreter, followed by the names of the needed libraries.
    fn dependencies(&self) -> Vec<String> {
        let mut names = self.needed_libraries().unwrap_or_default();
        if let Some(interpreter) = self.interpreter() {
            names.insert(0, interpreter);
        }
        names
    }

    fn interpreter(&self) -> Option<String> {
        self.read_c_string(self.segment(PT_INTERP)?.file_offset)
    }

    fn needed_libraries(&self) -> Option<Vec<String>> {
        let entries = self.dynamic_entries(self.segment(PT_DYNAMIC)?);

        // Each name is an offset into the string table, which is given by its virtual address.
        let string_table = entries.iter().find(|entry| entry.tag == DT_STRTAB)?;
        let strings_offset = self.file_offset(string_table.value)?;
        entries
            .iter()
            .filter(|entry| entry.tag == DT_NEEDED)
            .map(|entry| self.read_c_string(strings_offset.checked_add(entry.value)?))
            .collect()
    }

    fn dynamic_entries(&self, segment: &Segment) -> Vec<DynamicEntry> {
        let mut entries = Vec::new();
        for index in 0..segment.file_size / DYNAMIC_ENTRY_BYTES {
            let offset = segment.file_offset + index * DYNAMIC_ENTRY_BYTES;
            let Some(tag) = self.read_u64(offset) else { break };
            let Some(value) = self.read_u64(offset + D_VAL) else { break };
            entries.push(DynamicEntry { tag, value });
        }
        entries
    }

    fn segment(&self, kind: u32) -> Option<&Segment> {
        self.segments.iter().find(|segment| segment.kind == kind)
    }

    /// Translates a virtual address to a file offset.
    fn file_offset(&self, address: u64) -> Option<u64> {
        for segment in &self.segments {
            if segment.kind == PT_LOAD
                && let Some(distance) = address.checked_sub(segment.virtual_address)
                && distance < segment.file_size
            {
                return segment.file_offset.checked_add(distance);
            }
        }
        None
    }

    fn read_bytes<const N: usize>(&self, offset: u64) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact_at(&mut bytes, offset).ok()?;
        Some(bytes)
    }

    fn read_u16(&self, offset: u64) -> Option<u16> {
        self.read_bytes(offset).map(u16::from_le_bytes)
    }

    fn read_u32(&self, offset: u64) -> Option<u32> {
        self.read_bytes(offset).map(u32::from_le_bytes)
    }

    fn read_u64(&self, offset: u64) -> Option<u64> {
        self.read_bytes(offset).map(u64::from_le_bytes)
    }

    fn read_c_string(&self, offset: u64) -> Option<String> {
        let mut buffer = [0; PATH_MAX];
        let length = self.file.read_at(&mut buffer, offset).ok()?;
        let text = std::ffi::CStr::from_bytes_until_nul(&buffer[..length]).ok()?;
        text.to_str().ok().map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_binary_needs_libc_and_dynamic_linker() {
        let files = program_files(&std::env::current_exe().unwrap()).unwrap();
        let names: Vec<String> = files.iter().map(|(inside, _)| inside.display().to_string()).collect();
        assert!(names.iter().any(|name| name.contains("libc.so")), "{names:?}");
        assert!(names.iter().any(|name| name.contains("ld-")), "{names:?}");
        assert!(files.iter().all(|(_, real)| real.is_file()));
    }

    #[test]
    fn non_elf_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("script");
        fs::write(&path, "#!/bin/sh\n").unwrap();
        assert!(program_files(&path).is_err());
    }
}
