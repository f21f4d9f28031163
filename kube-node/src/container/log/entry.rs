//! Parses the entries of a CRI log file.

use jiff::Timestamp;

/// One entry of a CRI log file: a full or partial line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LogEntry<'a> {
    /// The entry's timestamp, exactly as written in the file.
    pub(super) raw_timestamp: &'a [u8],
    pub(super) time: Timestamp,
    /// Whether the line continues in the next entry.
    pub(super) is_partial: bool,
    pub(super) text: &'a [u8],
}

impl<'a> LogEntry<'a> {
    /// Parses a CRI log entry, with or without its trailing newline. Returns `None` if it is malformed.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let line = line.trim_suffix(b"\n");
        let mut parts = line.splitn(4, |byte| *byte == b' ');
        let stamp = parts.next()?;
        let stream = parts.next()?;
        let tags = parts.next()?;
        let text = parts.next()?;
        if !matches!(stream, b"stdout" | b"stderr") {
            return None;
        }
        let time = std::str::from_utf8(stamp).ok()?.parse().ok()?;
        Some(Self {
            raw_timestamp: stamp,
            time,
            is_partial: tags.split(|b| *b == b':').next() == Some(b"P"),
            text,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_entry_parser_accepts_only_cri_format() {
        let parse = |line: &'static str| LogEntry::parse(line.as_bytes());
        let read = parse("2026-01-01T00:00:00.5Z stderr P:x a  b\n").unwrap();
        assert_eq!(read.raw_timestamp, b"2026-01-01T00:00:00.5Z");
        assert_eq!(
            (read.time.as_millisecond() % 1000, read.is_partial, read.text),
            (500, true, &b"a  b"[..])
        );
        assert!(!parse("2026-01-01T00:00:00Z stdout F ").unwrap().is_partial);
        for other in ["", "x stdout F a", "2026-01-01T00:00:00Z stdin F a", "2026-01-01T00:00:00Z stdout F"] {
            assert_eq!(parse(other), None, "{other:?}");
        }
    }
}
