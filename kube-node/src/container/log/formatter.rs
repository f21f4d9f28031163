//! Applies a query's `since`, `timestamps` and `limitBytes` to log entries.

use bytes::BytesMut;
use jiff::Timestamp;

use super::Query;
use super::entry::LogEntry;

/// Whether the client wants more log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogStreamControl {
    More,
    Done,
}

/// Converts CRI log entries to the text that the client receives.
#[derive(Debug)]
pub(super) struct LogFormatter {
    since: Option<Timestamp>,
    timestamps: bool,
    /// The bytes that may still be sent under `limitBytes`.
    remaining: u64,
    /// Whether the next entry starts a new line.
    at_line_start: bool,
}

impl LogFormatter {
    pub(super) fn new(query: &Query) -> Self {
        let remaining = query.limit_bytes.unwrap_or(u64::MAX);
        Self { since: query.since, timestamps: query.timestamps, remaining, at_line_start: true }
    }

    /// Returns whether the `limitBytes` limit has been reached.
    pub(super) fn is_finished(&self) -> bool {
        self.remaining == 0
    }

    /// Formats one raw log entry, including its newline, according to the query, and appends it to `to`.
    pub(super) fn format_entry(&mut self, entry: &[u8], to: &mut BytesMut) -> LogStreamControl {
        let Some(entry) = LogEntry::parse(entry) else { return LogStreamControl::More };
        if self.since.is_some_and(|since| entry.time < since) {
            return LogStreamControl::More;
        }
        if self.timestamps && self.at_line_start {
            self.append(entry.raw_timestamp, to);
            self.append(b" ", to);
        }
        self.append(entry.text, to);
        if !entry.is_partial {
            self.append(b"\n", to);
        }
        self.at_line_start = !entry.is_partial;
        if self.remaining == 0 { LogStreamControl::Done } else { LogStreamControl::More }
    }

    fn append(&mut self, bytes: &[u8], to: &mut BytesMut) {
        let fit = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(bytes.len());
        to.extend_from_slice(bytes.get(..fit).unwrap_or_default());
        self.remaining -= fit as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(query: &Query, entries: &[&str], expected: &str) {
        let mut formatter = LogFormatter::new(query);
        let mut out = BytesMut::new();
        for entry in entries {
            if formatter.format_entry(entry.as_bytes(), &mut out) == LogStreamControl::Done {
                break;
            }
        }
        assert_eq!(String::from_utf8_lossy(&out), expected, "{query:?}");
    }

    #[test]
    fn log_formatter_applies_since_limit_and_timestamps() {
        let entries = [
            "2026-01-01T00:00:00.000000001Z stdout F one\n",
            "2026-01-01T00:00:01Z stdout P tw\n",
            "2026-01-01T00:00:01.5Z stdout F o\n",
            "nonsense\n",
            "2026-01-01T00:00:02Z stderr F  three  words \n",
            "2026-01-01T00:00:03Z stdout F \n",
        ];
        let plain = Query::default();
        check(&plain, &entries, "one\ntwo\n three  words \n\n");
        check(&Query { limit_bytes: Some(6), ..plain.clone() }, &entries, "one\ntw");
        let since = "2026-01-01T00:00:02Z".parse().ok();
        check(&Query { since, ..plain.clone() }, &entries, " three  words \n\n");
        let stamped = "2026-01-01T00:00:00.000000001Z one\n2026-01-01T00:00:01Z two\n";
        check(
            &Query { timestamps: true, limit_bytes: Some(stamped.len() as u64), ..plain },
            &entries,
            stamped,
        );
    }
}
