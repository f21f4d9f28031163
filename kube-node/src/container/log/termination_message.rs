//! Reads a container's termination message.

use std::{
    fs::OpenOptions,
    io::{Read, Seek, SeekFrom},
    path::Path,
};

use bytes::BytesMut;

use super::Query;
use super::formatter::LogFormatter;
use crate::host::files::open_shared;

/// The maximum number of log lines used as a fallback termination message.
const MAX_LOG_LINES: usize = 80;
const MAX_LOG_BYTES: u64 = 2048;

/// Reads the last `limit` bytes of the termination message file. If the file is empty and `log` is given
/// (`FallbackToLogsOnError`), returns the tail of that log instead. Does blocking I/O.
pub(crate) fn read_termination_message(file: &Path, limit: u64, log: Option<&Path>) -> String {
    let mut bytes = Vec::new();
    if let Ok(mut opened) = open_shared(file, OpenOptions::new().read(true)) {
        // An unreadable file counts as an empty message.
        let size = opened.metadata().map_or(0, |metadata| metadata.len());
        let _ = opened.seek(SeekFrom::Start(size.saturating_sub(limit)));
        let _ = opened.take(limit).read_to_end(&mut bytes);
    }

    if bytes.is_empty()
        && let Some(log) = log
    {
        return log_tail(log).unwrap_or_else(|error| {
            tracing::debug!(log = %log.display(), %error, "failed to read a log as the termination message");
            String::new()
        });
    }
    String::from_utf8_lossy_owned(bytes)
}

/// Returns the text of a log's last lines, within [`MAX_LOG_LINES`] and [`MAX_LOG_BYTES`].
fn log_tail(log: &Path) -> std::io::Result<String> {
    // Each CRI log entry has a prefix of about 40 bytes, so read four times the message size limit to get
    // enough text.
    let mut file = std::fs::File::open(log)?;
    let size = file.metadata()?.len();
    file.seek(SeekFrom::Start(size.saturating_sub(MAX_LOG_BYTES * 4)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;

    // The first entry may be cut off, in which case the formatter skips it as malformed.
    let entries: Vec<&[u8]> = bytes.split_inclusive(|byte| *byte == b'\n').collect();
    let mut formatter = LogFormatter::new(&Query::default());
    let mut tail = BytesMut::new();
    for entry in entries.iter().skip(entries.len().saturating_sub(MAX_LOG_LINES)) {
        formatter.format_entry(entry, &mut tail);
    }

    let tail = String::from_utf8_lossy(&tail);
    let start = tail.ceil_char_boundary(tail.len().saturating_sub(MAX_LOG_BYTES as usize));
    let message = &tail[start..];
    // A single byte, such as the newline of an empty line, is no message.
    Ok(if message.len() > 1 { message.to_owned() } else { String::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(file: &str, log: &str, expected: &str) {
        let dir = tempfile::tempdir().unwrap();
        let message = dir.path().join("message");
        let log_path = dir.path().join("0.log");
        std::fs::write(&message, file).unwrap();
        std::fs::write(&log_path, log).unwrap();
        assert_eq!(read_termination_message(&message, 8, Some(&log_path)), expected);
        assert_eq!(read_termination_message(&message, 8, None), file[file.len().saturating_sub(8)..]);
    }

    #[test]
    fn termination_message_prefers_file_over_log() {
        let log = "2026-01-01T00:00:00Z stdout P tw\n2026-01-01T00:00:00Z stdout F o\nnonsense\n2026-01-01T00:00:00Z stderr F x\n";
        check("", log, "two\nx\n");
        check("", "", "");
        check("said", log, "said");
        check("said at length", log, "t length");
    }

    #[test]
    fn termination_message_log_fallback_is_bounded() {
        let line = |text: &str| format!("2026-01-01T00:00:00Z stdout F {text}\n");
        let many: String = (0..100).map(|n| line(&n.to_string())).collect();
        let last: String = (20..100).map(|n| format!("{n}\n")).collect();
        check("", &many, &last);
        let long = line(&"\u{e4}".repeat(2000));
        check("", &long, &format!("{}\n", "\u{e4}".repeat(1023)));
    }
}
