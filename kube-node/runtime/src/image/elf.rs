//! Finds the interpreter and shared libraries that a dynamically linked ELF binary needs.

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

/// Returns the interpreter and the transitive shared libraries of `program` as `(container path, host path)`
/// pairs, excluding the binary itself. The list is empty for a static binary.
///
/// # Errors
/// Fails if a file is unreadable, is not a 64-bit little-endian ELF file, or needs a library that cannot be found.
pub fn program_files(program: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut found: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    let mut queue = VecDeque::from([program.to_owned()]);
    while let Some(path) = queue.pop_front() {
        let image =
            ElfFile::parse(File::open(&path)?).ok_or_else(|| invalid(&path, "not a 64-bit ELF file"))?;
        for needed in image.interpreter().into_iter().chain(image.needed()) {
            let inside = find_library(&needed, &image)
                .ok_or_else(|| invalid(&path, &format!("needs {needed}, which is not installed")))?;
            if let Entry::Vacant(slot) = found.entry(inside) {
                let real = fs::canonicalize(slot.key())?;
                queue.push_back(slot.insert(real).clone());
            }
        }
    }
    Ok(found.into_iter().collect())
}

fn invalid(path: &Path, reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()))
}

/// Skips the libraries of other architectures than that of `user`, which a multiarch host has too.
fn find_library(name: &str, user: &ElfFile) -> Option<PathBuf> {
    if name.starts_with('/') {
        return Path::new(name).exists().then(|| PathBuf::from(name));
    }

    let machine = |path: &Path| ElfFile::parse(File::open(path).ok()?)?.machine();
    LIBRARY_DIRS.iter().map(|dir| Path::new(dir).join(name)).find(|path| machine(path) == user.machine())
}

/// An ELF file, read on demand because only a few hundred bytes of it matter.
struct ElfFile {
    file: File,
    /// The program headers as `(type, file offset, virtual address, file size)`.
    segments: Vec<(u32, u64, u64, u64)>,
}

impl ElfFile {
    const LOAD: u32 = 1;
    const DYNAMIC: u32 = 2;
    const INTERPRETER: u32 = 3;

    fn parse(file: File) -> Option<Self> {
        let mut elf = Self { file, segments: Vec::new() };
        if elf.slice(0)? != [0x7f, b'E', b'L', b'F', 2, 1] {
            return None;
        }
        let start = elf.u64(32)?;
        let size = u64::from(elf.u16(54)?);
        let count = u64::from(elf.u16(56)?);
        for number in 0..count {
            let at = start.checked_add(size.checked_mul(number)?)?;
            let segment = (elf.u32(at)?, elf.u64(at + 8)?, elf.u64(at + 16)?, elf.u64(at + 32)?);
            elf.segments.push(segment);
        }
        Some(elf)
    }

    fn slice<const N: usize>(&self, at: u64) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact_at(&mut bytes, at).ok().map(|()| bytes)
    }

    fn u16(&self, at: u64) -> Option<u16> {
        self.slice(at).map(u16::from_le_bytes)
    }

    fn u32(&self, at: u64) -> Option<u32> {
        self.slice(at).map(u32::from_le_bytes)
    }

    fn u64(&self, at: u64) -> Option<u64> {
        self.slice(at).map(u64::from_le_bytes)
    }

    fn c_string(&self, at: u64) -> Option<String> {
        let mut buffer = [0; 4096];
        let length = self.file.read_at(&mut buffer, at).ok()?;
        let rest = buffer.get(..length)?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        String::from_utf8(rest.get(..end)?.to_vec()).ok()
    }

    /// Returns the architecture, `e_machine`.
    fn machine(&self) -> Option<u16> {
        self.u16(18)
    }

    fn interpreter(&self) -> Option<String> {
        let (_, offset, ..) = self.segments.iter().find(|segment| segment.0 == Self::INTERPRETER)?;
        self.c_string(*offset)
    }

    /// Translates a virtual address to a file offset.
    fn offset(&self, address: u64) -> Option<u64> {
        let inside = |(kind, _, start, size): &&(u32, u64, u64, u64)| {
            *kind == Self::LOAD && address >= *start && address - start < *size
        };
        let (_, offset, start, _) = self.segments.iter().find(inside)?;
        offset.checked_add(address - start)
    }

    /// Returns the library names in the `DT_NEEDED` entries.
    fn needed(&self) -> Vec<String> {
        self.dynamic().unwrap_or_default()
    }

    fn dynamic(&self) -> Option<Vec<String>> {
        const NEEDED: u64 = 1;
        const STRINGS: u64 = 5;
        let (_, start, _, size) = self.segments.iter().find(|segment| segment.0 == Self::DYNAMIC)?;
        let entries: Vec<(u64, u64)> = (0..size / 16)
            .map_while(|n| Some((self.u64(start + n * 16)?, self.u64(start + n * 16 + 8)?)))
            .collect();
        let strings = self.offset(entries.iter().find(|(tag, _)| *tag == STRINGS)?.1)?;
        entries
            .iter()
            .filter(|(tag, _)| *tag == NEEDED)
            .map(|(_, at)| self.c_string(strings.checked_add(*at)?))
            .collect()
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
