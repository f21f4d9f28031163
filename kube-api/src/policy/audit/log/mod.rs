//! The audit log backend, which writes to a file or to standard output.

mod backups;
mod defaults;
mod file;
mod legacy;

use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::backend::{AuditBackend, BackendSink, DeliveryError};
use super::{AuditDeliveryConfig, AuditSink, Event};
pub use defaults::VersionedLogDefaults;
use file::RotatingLogFile;

use crate::policy::auth::ConfigurationError;

/// The audit log format, as in upstream's `--audit-log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum LogFormat {
    /// `json`: one JSON event per line.
    #[default]
    Json,
    /// `legacy`: a one-line text summary of each event.
    Legacy,
}

impl FromStr for LogFormat {
    type Err = ConfigurationError;

    fn from_str(name: &str) -> Result<Self, ConfigurationError> {
        match name {
            "json" => Ok(Self::Json),
            "legacy" => Ok(Self::Legacy),
            other => Err(ConfigurationError::UnknownName(format!(
                "invalid audit log format {other}, allowed formats are json and legacy"
            ))),
        }
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Json { "json" } else { "legacy" })
    }
}

/// The settings of the audit log backend.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LogConfig {
    /// The path of the log file, which only its owner may read. `-` means standard output.
    pub path: PathBuf,
    /// The log format. Default: JSON.
    pub format: LogFormat,
    /// The size in bytes at which the log file is rotated. Default: 100 MB, as upstream.
    pub max_bytes: u64,
    /// The maximum number of rotated files to keep, or 0 for no limit. Default: 0.
    pub max_backups: usize,
    /// The maximum age of rotated files in days, or 0 for no limit. Default: 0.
    pub max_age_days: u32,
    /// Whether rotated files are compressed with gzip. Default: false.
    pub compress: bool,
    /// The delivery mode and batching. Default: [`AuditDeliveryConfig::to_log`].
    pub delivery: AuditDeliveryConfig,
    /// The settings that depend on the cluster's version.
    #[doc(hidden)]
    pub versioned: VersionedLogDefaults,
}

impl LogConfig {
    /// Creates the default settings for a log at `path`.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            format: LogFormat::Json,
            max_bytes: 100 * 1024 * 1024,
            max_backups: 0,
            max_age_days: 0,
            compress: false,
            delivery: AuditDeliveryConfig::to_log(),
            versioned: VersionedLogDefaults::default(),
        }
    }
}

/// Creates a sink that writes events to a log on a dedicated thread. Must be called within a tokio runtime.
///
/// # Errors
/// Fails if the file cannot be opened for writing, or the settings are invalid.
pub fn log(config: LogConfig) -> io::Result<Arc<dyn AuditSink>> {
    config.delivery.validate().map_err(io::Error::other)?;
    let (sender, requests) = mpsc::channel(MAX_COALESCED_WRITES);
    let (batch_sender, batch_receiver) = mpsc::channel(1);
    let writer: Box<dyn Write + Send> = if config.path.as_os_str() == "-" {
        Box::new(io::stdout())
    } else {
        Box::new(RotatingLogFile::open(&config)?)
    };
    std::thread::Builder::new()
        .name("audit-log".to_owned())
        .spawn(move || write_loop(writer, batch_receiver))?;
    tokio::spawn(coalesce_writes(requests, batch_sender));

    let backend = LogBackend { format: config.format, sender };
    Ok(Arc::new(BackendSink::new(Arc::new(backend), &config.delivery)))
}

/// The maximum number of queued write requests that are combined into one write.
const MAX_COALESCED_WRITES: usize = 256;

/// The lines to write, and the channel that reports the result.
#[derive(Debug)]
struct LogWriteRequest {
    lines: Vec<Bytes>,
    done: oneshot::Sender<Result<(), DeliveryError>>,
}

#[derive(Debug)]
struct LogBackend {
    format: LogFormat,
    sender: mpsc::Sender<LogWriteRequest>,
}

#[async_trait]
impl AuditBackend for LogBackend {
    fn name(&self) -> &'static str {
        "log"
    }

    fn encode(&self, event: &Event) -> Bytes {
        match self.format {
            LogFormat::Json => event.to_json(),
            LogFormat::Legacy => legacy::format_event(event).into(),
        }
    }

    async fn deliver(&self, events: &[Bytes]) -> Result<(), DeliveryError> {
        let (done, written) = oneshot::channel();
        let request = LogWriteRequest { lines: events.to_vec(), done };
        self.sender.send(request).await.map_err(|_| DeliveryError::LogClosed)?;
        written.await.map_err(|_| DeliveryError::LogClosed)?
    }

    async fn failed(&self) {
        self.sender.closed().await;
    }
}

/// Combines write requests, first yielding so that runnable tasks can add theirs. Waking the writer thread
/// for each line would cost more than writing it.
async fn coalesce_writes(
    mut requests: mpsc::Receiver<LogWriteRequest>,
    batch_sender: mpsc::Sender<Vec<LogWriteRequest>>,
) {
    loop {
        // This task ends with the writer thread, so that the sink reports the failure of either.
        let first = tokio::select! {
            biased;
            first = requests.recv() => first,
            () = batch_sender.closed() => return,
        };
        let Some(first) = first else { return };
        let Ok(permit) = batch_sender.reserve().await else { return };

        tokio::task::yield_now().await;
        let mut batch = vec![first];
        for _ in 0..MAX_COALESCED_WRITES {
            let Ok(request) = requests.try_recv() else { break };
            batch.push(request);
        }
        permit.send(batch);
    }
}

/// Writes lines until all senders are dropped. A hung disk blocks only this thread, not the runtime.
fn write_loop(mut writer: Box<dyn Write + Send>, mut requests: mpsc::Receiver<Vec<LogWriteRequest>>) {
    while let Some(batch) = requests.blocking_recv() {
        let result = write_batch(&mut writer, &batch).map_err(|error| DeliveryError::Write(Arc::new(error)));
        for request in batch {
            // The receiver is gone if its request was cancelled.
            let _ = request.done.send(result.clone());
        }
    }
}

/// Writes all lines at once, so that the log is never rotated in the middle of a line.
fn write_batch(writer: &mut impl Write, batch: &[LogWriteRequest]) -> io::Result<()> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for line in batch.iter().flat_map(|request| &request.lines) {
        parts.push(line);
        parts.push(b"\n");
    }
    writer.write_all(&parts.concat())?;
    writer.flush()
}
