//! Streams a container log to one client.

use std::io::SeekFrom;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::mpsc;

use super::Query;
use super::formatter::{LogFormatter, LogStreamControl};
use super::tail;
use crate::{Error, Result, host::dir_watcher::DirWatcher};

/// The number of bytes read at a time. A longer line is passed on in chunks.
const CHUNK_BYTES: usize = 32 << 10;
/// How often a log is read if it cannot be watched. A user has only 128 inotify instances by default.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Sends the lines of the log at `path` that `query` selects, in chunks of some tens of kilobytes and with
/// backpressure. With `follow`, continues until the receiver is dropped or `ended` resolves, which signals
/// that nothing more will be written.
///
/// # Errors
/// Returns [`Error::NotFound`] if the file does not exist, and [`Error::Io`] if it cannot be read.
pub(crate) async fn send(
    path: &Path,
    query: &Query,
    ended: impl Future<Output = ()>,
    to: mpsc::Sender<Bytes>,
) -> Result<()> {
    // Start watching before reading, so that no write is missed. If that fails, the log is polled instead.
    let mut watcher = if query.follow { DirWatcher::for_file(path).ok() } else { None };
    let mut reader = LogReader::open(path, query).await?;
    let mut is_complete = !query.follow;
    let mut ended = std::pin::pin!(ended);

    loop {
        match reader.read().await? {
            LogReadOutcome::Rotated => {}
            LogReadOutcome::Lines(lines) if lines.is_empty() => {}
            LogReadOutcome::Lines(lines) => {
                if to.send(lines).await.is_err() {
                    return Ok(());
                }
            }
            LogReadOutcome::LimitReached => return Ok(()),
            LogReadOutcome::Eof if is_complete => return Ok(()),
            LogReadOutcome::Eof => {
                tokio::select! {
                    changed = wait_for_change(watcher.as_mut()) => changed?,
                    // The container may have written its last lines since the read, so read once more.
                    () = &mut ended => is_complete = true,
                    () = to.closed() => return Ok(()),
                }
            }
        }
    }
}

async fn wait_for_change(watcher: Option<&mut DirWatcher>) -> Result<()> {
    match watcher {
        Some(watcher) => watcher.changed().await?,
        None => tokio::time::sleep(POLL_INTERVAL).await,
    }
    Ok(())
}

/// Like [`send`], for a fixed log that a runtime holds in memory.
pub(crate) async fn send_lines(
    log: Vec<String>,
    query: Query,
    ended: impl Future<Output = ()>,
    to: mpsc::Sender<Bytes>,
) {
    let tail = query.tail_lines.and_then(|lines| usize::try_from(lines).ok()).unwrap_or(usize::MAX);
    let mut formatter = LogFormatter::new(&query);
    let mut lines = BytesMut::new();
    let mut control = LogStreamControl::More;
    for line in log.iter().skip(log.len().saturating_sub(tail)) {
        control = formatter.format_entry(format!("{line}\n").as_bytes(), &mut lines);
        if control == LogStreamControl::Done {
            break;
        }
    }

    if to.send(lines.freeze()).await.is_err() {
        return;
    }

    // No more lines will come, but a followed log stays open as long as its container runs.
    if query.follow && control == LogStreamControl::More {
        tokio::select! {
            () = ended => {}
            () = to.closed() => {}
        }
    }
}

enum LogReadOutcome {
    /// The formatted log lines that match the query, from the chunk of the file that was just read.
    Lines(Bytes),
    /// The log was rotated, so there may be more to read at once.
    Rotated,
    /// The end of the file was reached, but more may be written.
    Eof,
    /// The query's byte limit was reached.
    LimitReached,
}

struct LogReader {
    path: PathBuf,
    file: File,
    /// The new file after a rotation, to be read once the current file is exhausted.
    next: Option<File>,
    formatter: LogFormatter,
    /// An incomplete line that has been read but not yet formatted.
    pending: BytesMut,
    /// The bytes left to read. Without `follow`, reading stops at the file's size when it was opened, or the
    /// result would exceed `tailLines`.
    remaining: u64,
}

impl LogReader {
    async fn open(path: &Path, query: &Query) -> Result<Self> {
        let mut file = open(path).await?;
        let mut start = 0;
        let end = file.metadata().await.map_err(read_error(path))?.len();
        if let Some(lines) = query.tail_lines {
            start = tail::offset(&mut file, end, lines).await.map_err(read_error(path))?;
            file.seek(SeekFrom::Start(start)).await.map_err(read_error(path))?;
        }
        let remaining = if query.follow { u64::MAX } else { end - start };
        let path = path.into();
        let formatter = LogFormatter::new(query);
        Ok(Self { path, file, next: None, formatter, pending: BytesMut::new(), remaining })
    }

    async fn read(&mut self) -> Result<LogReadOutcome> {
        if self.formatter.is_finished() {
            return Ok(LogReadOutcome::LimitReached);
        }

        self.pending.reserve(CHUNK_BYTES);
        let mut selected = (&mut self.file).take(self.remaining);
        let read = selected.read_buf(&mut self.pending).await.map_err(read_error(&self.path))?;
        self.remaining -= read as u64;
        if read == 0 {
            let was_rotated = self.follow_rotation().await?;
            return Ok(if was_rotated { LogReadOutcome::Rotated } else { LogReadOutcome::Eof });
        }

        let mut lines = BytesMut::new();
        while let Some(end) = self.pending.iter().position(|byte| *byte == b'\n') {
            let line = self.pending.split_to(end + 1);
            if self.formatter.format_entry(&line, &mut lines) == LogStreamControl::Done {
                return Ok(LogReadOutcome::Lines(lines.freeze()));
            }
        }
        if self.pending.len() > 2 * CHUNK_BYTES {
            // No runtime writes a log entry longer than two read chunks, so drop the malformed data instead
            // of buffering it.
            self.pending.clear();
        }
        Ok(LogReadOutcome::Lines(lines.freeze()))
    }

    /// Switches to the new file if the log was rotated. The old file is read once more first, because it may
    /// have been written to until it was replaced.
    async fn follow_rotation(&mut self) -> Result<bool> {
        if let Some(next) = self.next.take() {
            self.file = next;
            return Ok(true);
        }

        // In the middle of a rotation, the path has no file.
        let Ok(at_path) = tokio::fs::metadata(&self.path).await else { return Ok(false) };
        let open_now = self.file.metadata().await.map_err(read_error(&self.path))?;
        if (at_path.dev(), at_path.ino()) == (open_now.dev(), open_now.ino()) {
            return Ok(false);
        }
        self.next = Some(open(&self.path).await?);
        Ok(true)
    }
}

async fn open(path: &Path) -> Result<File> {
    File::open(path).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => Error::not_found("log", path.display().to_string()),
        _ => read_error(path)(error),
    })
}

fn read_error(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    Error::io(format!("read log {}", path.display()))
}

#[cfg(test)]
mod tests;
