//! An audit log file with size-based rotation.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use kube_shared_base::Clock;

use super::LogConfig;
use super::backups::LogBackups;

/// A log file that is rotated before it would exceed its maximum size.
#[derive(Debug)]
pub(super) struct RotatingLogFile {
    config: LogConfig,
    clock: Clock,
    file: File,
    size: u64,
    backups: LogBackups,
}

/// Opens the log file for appending, creating it with mode 0600.
fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

impl RotatingLogFile {
    pub(super) fn open(config: &LogConfig) -> io::Result<Self> {
        if let Some(dir) = config.path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        }
        let file = open(&config.path)?;
        let size = file.metadata()?.len();
        let backups = LogBackups::start(config)?;
        Ok(Self { config: config.clone(), clock: Clock::system(), file, size, backups })
    }

    /// Renames the log file to a timestamped backup and opens a new one.
    fn rotate(&mut self) -> io::Result<()> {
        let backup = self.backups.next_path(self.clock.now());
        std::fs::rename(&self.config.path, backup)?;
        self.file = open(&self.config.path)?;
        self.size = 0;
        self.backups.request_cleanup();
        Ok(())
    }
}

impl Write for RotatingLogFile {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let new_size = self.size.saturating_add(text.len() as u64);
        let needs_rotation =
            self.size > 0 && new_size > self.config.max_bytes && !self.config.versioned.disables_rotation();
        if needs_rotation && let Err(error) = self.rotate() {
            // Keep writing if rotation fails, since an oversized log is better than lost events.
            tracing::error!(
                path = %self.config.path.display(),
                %error,
                "audit log rotation failed, appending to the current file"
            );
        }

        let written = self.file.write(text)?;
        self.size = self.size.saturating_add(written as u64);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::Read;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Returns the names and decompressed contents of the files in a directory.
    fn files(dir: &Path) -> BTreeMap<String, String> {
        let read = |entry: io::Result<std::fs::DirEntry>| {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap().to_owned();
            let mut text = String::new();
            let file = File::open(&path).unwrap();
            if name.ends_with(".gz") {
                flate2::read::GzDecoder::new(file).read_to_string(&mut text).unwrap();
            } else {
                text = io::read_to_string(file).unwrap();
            }
            (name, text)
        };
        std::fs::read_dir(dir).unwrap().map(read).collect()
    }

    #[test]
    fn audit_log_rotation_can_be_disabled_from_1_36() {
        for (level, count) in [(kube_api_schema::Level::V1_35, 2), (kube_api_schema::Level::V1_36, 1)] {
            let dir = tempfile::tempdir().unwrap();
            let mut config = LogConfig { max_bytes: 5, ..LogConfig::new(dir.path().join("audit.log")) };
            config.versioned.never_rotates = true;
            let mut log = RotatingLogFile::open(&config).unwrap();
            config.versioned.set_level(level);
            log.write_all(b"one\n").unwrap();
            log.write_all(b"two\n").unwrap();
            drop(log);
            assert_eq!(files(dir.path()).len(), count, "{level}");
        }
    }

    #[test]
    fn audit_log_rotates_and_keeps_max_backups() {
        for compress in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("logs/audit.log");
            let config = LogConfig { max_bytes: 10, max_backups: 2, compress, ..LogConfig::new(&path) };
            std::fs::create_dir(path.parent().unwrap()).unwrap();
            std::fs::write(path.with_file_name("other-2026-01-01T00-00-00.000.log"), "not ours").unwrap();
            let mut log = RotatingLogFile::open(&config).unwrap();
            for text in ["one\n", "two\n", "three\n", "a long line that has no room\n", "four\n", "five\n"] {
                log.write_all(text.as_bytes()).unwrap();
            }
            drop(log);
            let mode = std::fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            let found = files(path.parent().unwrap());
            let texts: Vec<&str> = found.values().map(String::as_str).collect();
            assert_eq!(
                texts,
                ["three\n", "a long line that has no room\n", "four\nfive\n", "not ours"],
                "{found:?}"
            );
            let backup = found.keys().next().unwrap();
            assert!(
                backup.starts_with("audit-2") && backup.ends_with(if compress { ".log.gz" } else { ".log" })
            );
            // Reopening counts the existing file's size, so this write triggers a rotation.
            RotatingLogFile::open(&config).unwrap().write_all(b"six\n").unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), "six\n");
        }
    }
}
