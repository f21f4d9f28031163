//! A log file, or standard output.

mod file;
mod legacy;
mod old;

use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::outlet::{Channel, Outlet};
use super::{AuditSink, Delivery, Event};
use file::LogFile;

/// What lines of a log look like, under the names of upstream's flag `--audit-log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum LogFormat {
    /// `json`: an event a line.
    #[default]
    Json,
    /// `legacy`: a few words of each event.
    Legacy,
}

/// Another word than the name of a format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid audit log format {0}, allowed formats are json and legacy")]
pub struct UnknownFormat(String);

impl FromStr for LogFormat {
    type Err = UnknownFormat;

    fn from_str(name: &str) -> Result<Self, UnknownFormat> {
        match name {
            "json" => Ok(Self::Json),
            "legacy" => Ok(Self::Legacy),
            other => Err(UnknownFormat(other.to_owned())),
        }
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Json { "json" } else { "legacy" })
    }
}

/// Settings of a log.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LogConfig {
    /// The file, which only its owner may read; `-` is standard output.
    pub path: PathBuf,
    /// What its lines look like. Default: JSON.
    pub format: LogFormat,
    /// From this size on, in bytes, the file is put aside and another begun. Default: 100 MB, as upstream.
    pub max_bytes: u64,
    /// How many files are kept that were put aside; 0 for any number. Default: 0.
    pub max_backups: usize,
    /// For how many days; 0 for ever. Default: 0.
    pub max_age_days: u32,
    /// Whether they are compressed. Default: no.
    pub compress: bool,
    /// Whether requests wait for it. Default: [`Delivery::to_log`].
    pub delivery: Delivery,
}

impl LogConfig {
    /// A log in this file with the defaults.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            format: LogFormat::Json,
            max_bytes: 100 * 1024 * 1024,
            max_backups: 0,
            max_age_days: 0,
            compress: false,
            delivery: Delivery::to_log(),
        }
    }
}

/// Writes events into a log, on a thread of its own. Must be called within a tokio runtime.
///
/// # Errors
/// If the file cannot be opened or written, or the settings make no sense.
pub fn log(config: LogConfig) -> io::Result<Arc<dyn AuditSink>> {
    config.delivery.validate().map_err(io::Error::other)?;
    let ((sender, jobs), (gathered, due)) = (mpsc::channel(MOST), mpsc::channel(1));
    let writer: Box<dyn Write + Send> = if config.path.as_os_str() == "-" {
        Box::new(io::stdout())
    } else {
        Box::new(LogFile::open(&config)?)
    };
    std::thread::Builder::new().name("audit-log".to_owned()).spawn(move || write(writer, due))?;
    tokio::spawn(gather(jobs, gathered));
    Ok(Arc::new(Channel::new(Arc::new(Log { format: config.format, sender }), &config.delivery)))
}

/// How many deliveries are written at once.
const MOST: usize = 256;

/// Some lines, and who waits until they are written.
type Job = (Vec<Bytes>, oneshot::Sender<Result<(), String>>);

#[derive(Debug)]
struct Log {
    format: LogFormat,
    sender: mpsc::Sender<Job>,
}

#[async_trait]
impl Outlet for Log {
    fn name(&self) -> &'static str {
        "log"
    }

    fn encode(&self, event: &Event) -> Bytes {
        match self.format {
            LogFormat::Json => event.to_json(),
            LogFormat::Legacy => legacy::line(event).into(),
        }
    }

    async fn deliver(&self, events: &[Bytes]) -> Result<(), String> {
        let (done, written) = oneshot::channel();
        let gone = || "the log is closed".to_owned();
        self.sender.send((events.to_vec(), done)).await.map_err(|_| gone())?;
        written.await.map_err(|_| gone())?
    }
}

/// Lets the requests that can run add their lines first: to wake a thread for each costs more than the line does.
async fn gather(mut jobs: mpsc::Receiver<Job>, gathered: mpsc::Sender<Vec<Job>>) {
    while let (Some(first), Ok(place)) = (jobs.recv().await, gathered.reserve().await) {
        tokio::task::yield_now().await;
        place.send(
            std::iter::once(first).chain(std::iter::from_fn(|| jobs.try_recv().ok()).take(MOST)).collect(),
        );
    }
}

/// Writes until nobody is left who could send something. A disk that hangs keeps this thread and nobody else.
fn write(mut writer: Box<dyn Write + Send>, mut jobs: mpsc::Receiver<Vec<Job>>) {
    while let Some(due) = jobs.blocking_recv() {
        let lines = due.iter().flat_map(|(lines, _)| lines);
        let text: Vec<u8> = lines.flat_map(|line| [line.as_ref(), b"\n"]).collect::<Vec<_>>().concat();
        let result = writer.write_all(&text).and_then(|()| writer.flush()).map_err(|error| error.to_string());
        for (_, done) in due {
            let _ = done.send(result.clone());
        }
    }
}
