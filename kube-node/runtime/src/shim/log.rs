//! Writes container logs in the CRI format, with one
//! `<RFC 3339 with nanoseconds> <stdout|stderr> <P|F> <text>` entry per line.
//!
//! `P` marks a partial line and `F` its final part (KEP-1598 and the kubelet's `cri_stats` readers expect
//! exactly this).

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

/// The output stream that log data came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogStream {
    Stdout,
    Stderr,
}

impl LogStream {
    const fn name(self) -> &'static str {
        match self {
            LogStream::Stdout => "stdout",
            LogStream::Stderr => "stderr",
        }
    }
}

/// The tag of a log entry, which says whether its line ends with it.
#[derive(Clone, Copy, Debug)]
enum LogTag {
    Partial,
    Full,
}

impl LogTag {
    const fn letter(self) -> u8 {
        match self {
            Self::Partial => b'P',
            Self::Full => b'F',
        }
    }
}

/// Appends one container's output to its log file.
#[derive(Debug)]
pub(super) struct CriLogWriter {
    path: PathBuf,
    file: File,
    /// The maximum length of an entry's text, in bytes.
    limit: usize,
    // The unfinished last line of each stream.
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl CriLogWriter {
    /// Opens `path` for appending, creating the file and its parent directories. Lines longer than `limit`
    /// bytes are split.
    pub(super) fn open(path: &Path, limit: usize) -> io::Result<Self> {
        let file = open(path)?;
        Ok(Self { path: path.to_owned(), file, limit, stdout: Vec::new(), stderr: Vec::new() })
    }

    /// Reopens the log file's path, after log rotation has renamed the file.
    pub(super) fn reopen(&mut self) -> io::Result<()> {
        if let Some(path) = self.moved_path() {
            self.path = path;
        }

        self.file = open(&self.path)?;
        Ok(())
    }

    /// Returns the log's path beside the open file, if its directory was moved.
    fn moved_path(&self) -> Option<PathBuf> {
        if self.path.parent()?.exists() {
            return None;
        }

        let rotated = std::fs::read_link(format!("/proc/self/fd/{}", self.file.as_raw_fd())).ok()?;
        if !rotated.exists() {
            return None;
        }
        Some(rotated.with_file_name(self.path.file_name()?))
    }

    /// Writes all complete lines in `data`, and buffers the remainder until its line ends.
    pub(super) fn write(&mut self, stream: LogStream, data: &[u8], now: Timestamp) -> io::Result<()> {
        let buffer = match stream {
            LogStream::Stdout => &mut self.stdout,
            LogStream::Stderr => &mut self.stderr,
        };
        buffer.extend_from_slice(data);
        let mut out = Vec::new();
        let used = format_lines(&mut out, stream, buffer, self.limit, now);
        buffer.drain(..used);
        self.file.write_all(&out)
    }

    /// Flushes an unterminated last line as a partial (`P`) entry.
    pub(super) fn finish(&mut self, stream: LogStream, now: Timestamp) -> io::Result<()> {
        let rest = std::mem::take(match stream {
            LogStream::Stdout => &mut self.stdout,
            LogStream::Stderr => &mut self.stderr,
        });
        if rest.is_empty() {
            return Ok(());
        }
        let mut out = Vec::new();
        append_entry(&mut out, stream, LogTag::Partial, &rest, now);
        self.file.write_all(&out)
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    // As in other runtimes, the file is group-readable for log collectors.
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}

/// Appends log entries for the complete lines in `buffer`, and returns the number of bytes consumed.
fn format_lines(out: &mut Vec<u8>, stream: LogStream, buffer: &[u8], limit: usize, now: Timestamp) -> usize {
    let mut used = 0;
    while let Some(rest) = buffer.get(used..) {
        // The search goes one byte past the limit, so that a line of exactly that length is not split.
        let newline = rest.iter().take(limit + 1).position(|byte| *byte == b'\n');
        match newline {
            Some(at) => {
                append_entry(out, stream, LogTag::Full, rest.get(..at).unwrap_or_default(), now);
                used += at + 1;
            }
            None if rest.len() > limit => {
                append_entry(out, stream, LogTag::Partial, rest.get(..limit).unwrap_or_default(), now);
                used += limit;
            }
            None => break,
        }
    }
    used
}

fn append_entry(out: &mut Vec<u8>, stream: LogStream, tag: LogTag, text: &[u8], now: Timestamp) {
    out.extend_from_slice(format!("{now:.9} {} ", stream.name()).as_bytes());
    out.extend_from_slice(&[tag.letter(), b' ']);
    out.extend_from_slice(text);
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(input: &[&[u8]], limit: usize, expected: &str) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pod/0.log");
        let mut log = CriLogWriter::open(&path, limit).unwrap();
        for chunk in input {
            log.write(LogStream::Stdout, chunk, Timestamp::UNIX_EPOCH).unwrap();
        }
        log.finish(LogStream::Stdout, Timestamp::UNIX_EPOCH).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text.replace("1970-01-01T00:00:00.000000000Z stdout ", ""), expected);
    }

    #[test]
    fn cri_log_writes_lines_on_newline() {
        check(&[b"hello\nwor", b"ld\n"], 100, "F hello\nF world\n");
    }

    #[test]
    fn cri_log_marks_unterminated_line_as_partial() {
        check(&[b"a\nb"], 100, "F a\nP b\n");
    }

    #[test]
    fn cri_log_splits_long_lines() {
        check(&[b"abcdefgh\n"], 3, "P abc\nP def\nF gh\n");
        check(&[b"abc\n"], 3, "F abc\n");
    }

    #[test]
    fn cri_log_keeps_empty_lines() {
        check(&[b"\n\n"], 3, "F \nF \n");
    }

    #[test]
    fn cri_log_reopen_writes_to_new_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let mut log = CriLogWriter::open(&path, 100).unwrap();
        log.write(LogStream::Stderr, b"one\n", Timestamp::UNIX_EPOCH).unwrap();
        std::fs::rename(&path, dir.path().join("0.log.1")).unwrap();
        log.reopen().unwrap();
        log.write(LogStream::Stderr, b"two\n", Timestamp::UNIX_EPOCH).unwrap();
        assert!(std::fs::read_to_string(&path).unwrap().ends_with("stderr F two\n"));
    }
}
