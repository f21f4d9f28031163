//! Detects the format of a data directory without writing to it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::log::MAGIC;

/// The on-disk format of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// The format of [`LogEngine`](super::LogEngine).
    Log,
    /// A log format written by a newer release.
    NewerLog,
    /// A RocksDB database.
    RocksDb,
    /// etcd: its data directory, or the output of `etcdctl snapshot restore`.
    Etcd,
    /// SQLite, as k3s and kine use it.
    Sqlite,
}

/// A directory holds data of another format than that of the engine that opens it.
///
/// This is the payload of an [`io::Error`], and tells such a directory from a corrupt one, whose error has the
/// same kind.
#[derive(Debug)]
pub struct FormatMismatchError {
    found: Format,
    /// Whether the directory also holds data in the engine's own format.
    has_own_data: bool,
}

impl std::fmt::Display for FormatMismatchError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (what, remedy) = self.found.description_and_remedy();
        let beside = if self.has_own_data { " beside this store's own (move one of them away)" } else { "" };
        write!(f, "the directory holds {what}{beside}, and was left as it is: {remedy}")
    }
}

impl std::error::Error for FormatMismatchError {}

/// Paths whose presence identifies a data directory's format. The second and third entries match when the
/// directory is etcd's `member` directory itself.
const MARKER_PATHS: [(&str, Format); 7] = [
    ("member/snap/db", Format::Etcd),
    ("snap/db", Format::Etcd),
    ("wal/0.tmp", Format::Etcd),
    ("member/wal", Format::Etcd),
    ("state.db", Format::Sqlite),
    ("db/state.db", Format::Sqlite),
    ("CURRENT", Format::RocksDb),
];

impl Format {
    /// Detects the formats of the data in `dir`; none if it is empty or missing. Blocks.
    ///
    /// # Errors
    /// Returns the I/O error if the directory cannot be read.
    pub fn found_in(dir: &Path) -> io::Result<Vec<Self>> {
        let markers = MARKER_PATHS.iter().filter(|(path, _)| dir.join(path).exists());
        let mut found: Vec<Self> = markers.map(|(_, format)| *format).collect();
        let entries = match std::fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
            entries => entries?,
        };
        for entry in entries {
            if let Some(format) = Self::from_segment(&entry?.path()) {
                found.push(format);
            }
        }
        found.dedup();
        Ok(found)
    }

    /// Rejects a directory that holds data of another format, since a store opened there would look empty. Blocks.
    ///
    /// # Errors
    /// [`InvalidData`](io::ErrorKind::InvalidData) with a [`FormatMismatchError`], or the underlying I/O error.
    pub fn check(self, dir: &Path) -> io::Result<()> {
        let found = Self::found_in(dir)?;
        let Some(other) = found.iter().find(|format| **format != self) else { return Ok(()) };

        let mismatch = FormatMismatchError { found: *other, has_own_data: found.contains(&self) };
        Err(io::Error::new(io::ErrorKind::InvalidData, mismatch))
    }

    fn description_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            Self::Log => ("data of the embedded engine", "open it with that engine"),
            Self::NewerLog => {
                ("data in a newer format", "run the release that wrote it, or restore a snapshot")
            }
            Self::RocksDb => ("a RocksDB database", "open it with the RocksDB engine"),
            Self::Sqlite => ("an SQLite database (state.db)", "use another directory"),
            Self::Etcd => (
                "etcd's data files (member/), as etcd and `etcdctl snapshot restore` write them",
                "move it away, and restore a snapshot with `kube-store snapshot restore FILE --data-dir DIR`",
            ),
        }
    }

    /// Detects a log segment by its magic bytes, because RocksDB has `*.log` files too. Returns `None` for a
    /// corrupt segment, which the engine reports.
    fn from_segment(path: &Path) -> Option<Self> {
        if path.extension()? != "log" || !path.is_file() {
            return None;
        }
        let mut magic = [0; MAGIC.len()];
        File::open(path).ok()?.read_exact(&mut magic).ok()?;
        if magic == *MAGIC {
            return Some(Self::Log);
        }

        // The last byte is the format's version.
        let (version, name) = magic.split_last()?;
        if MAGIC.starts_with(name) && version.is_ascii_digit() { Some(Self::NewerLog) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::LogEngine;

    #[test]
    fn data_dir_of_other_format_is_rejected_before_first_write() {
        for (path, content, named) in [
            ("member/snap/db", "", "etcdctl snapshot restore"),
            ("snap/db", "", "etcd's data files"),
            ("CURRENT", "MANIFEST-000005", "RocksDB"),
            ("state.db", "", "SQLite"),
            ("00000001.log", "kube-store log 2", "newer format"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
            let error = LogEngine::open(dir.path()).unwrap_err();
            assert!(error.to_string().contains(named), "{error}");
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "{named}");
        }
    }

    #[test]
    fn format_detection_ignores_unrelated_files() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        std::fs::write(dir.path().join("server.log"), "a line that somebody has logged").unwrap();
        drop(LogEngine::open(dir.path()).unwrap());
        assert_eq!(Format::found_in(dir.path()).unwrap(), [Format::Log]);
        assert!(Format::RocksDb.check(dir.path()).unwrap_err().to_string().contains("embedded engine"));
    }
}
