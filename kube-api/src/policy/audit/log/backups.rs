//! The naming, retention and compression of rotated audit log files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::{SignedDuration, Timestamp};
use kube_api_clock::Clock;

use super::LogConfig;

/// Upstream's timestamp format in the name of a rotated file.
const TIMESTAMP_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// Prunes and compresses rotated log files on a dedicated thread, so that slow compression does not block logging.
#[derive(Debug)]
pub(super) struct LogBackups {
    names: LogBackupNaming,
    last_rotation: Timestamp,
    cleanup_sender: Option<Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

/// The naming scheme for rotated files: `audit-TIME.log` next to `audit.log`.
#[derive(Debug, Clone)]
struct LogBackupNaming {
    dir: PathBuf,
    stem: String,
    extension: String,
}

impl LogBackupNaming {
    fn new(path: &Path) -> Self {
        let part = |part: Option<&std::ffi::OsStr>| part.map(|part| part.to_string_lossy().into_owned());
        let extension = part(path.extension()).map_or(String::new(), |extension| format!(".{extension}"));
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Self { dir: dir.to_owned(), stem: part(path.file_stem()).unwrap_or_default(), extension }
    }

    fn path_for(&self, time: Timestamp) -> PathBuf {
        self.dir.join(format!("{}-{}{}", self.stem, time.strftime(TIMESTAMP_FORMAT), self.extension))
    }

    /// Parses the rotation time from a file name. Returns `None` if the file is not a backup of this log.
    fn parse_time(&self, name: &str) -> Option<Timestamp> {
        let name = name.strip_suffix(".gz").unwrap_or(name);
        let time = name.strip_prefix(&self.stem)?.strip_prefix('-')?.strip_suffix(&self.extension)?;
        let time = jiff::civil::DateTime::strptime(TIMESTAMP_FORMAT, time).ok()?;
        time.to_zoned(jiff::tz::TimeZone::UTC).ok().map(|time| time.timestamp())
    }

    /// Lists all rotated files, newest first.
    fn list(&self) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let entries = fs::read_dir(&self.dir)?.filter_map(Result::ok);
        let rotated =
            entries.filter_map(|entry| Some((self.parse_time(entry.file_name().to_str()?)?, entry.path())));
        let mut all: Vec<_> = rotated.collect();
        all.sort_by(|a, b| b.cmp(a));
        Ok(all)
    }
}

impl LogBackups {
    /// Starts the cleanup thread, which runs once immediately and then on request.
    pub(super) fn start(config: &LogConfig) -> io::Result<Self> {
        let names = LogBackupNaming::new(&config.path);
        let (cleanup_sender, requests) = channel();
        let (files, config) = (names.clone(), config.clone());
        let work = move || {
            while requests.recv().is_ok() {
                if let Err(error) = tidy(&files, &config, Clock::system().now()) {
                    tracing::error!(dir = %files.dir.display(), %error, "cleanup of rotated audit logs failed");
                }
            }
        };
        let thread = std::thread::Builder::new().name("audit-log-old".to_owned()).spawn(work)?;
        let backups = Self {
            names,
            last_rotation: Timestamp::MIN,
            cleanup_sender: Some(cleanup_sender),
            thread: Some(thread),
        };
        backups.request_cleanup();
        Ok(backups)
    }

    /// Returns an unused path for the next rotated file.
    pub(super) fn next_path(&mut self, now: Timestamp) -> PathBuf {
        let next = self.last_rotation.checked_add(SignedDuration::from_millis(1)).unwrap_or(now);
        self.last_rotation = now.max(next);
        self.names.path_for(self.last_rotation)
    }

    pub(super) fn request_cleanup(&self) {
        if let Some(cleanup_sender) = &self.cleanup_sender {
            let _ = cleanup_sender.send(());
        }
    }
}

/// Waits for pending cleanup, so that no file is left half compressed.
impl Drop for LogBackups {
    fn drop(&mut self) {
        self.cleanup_sender = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn tidy(names: &LogBackupNaming, config: &LogConfig, now: Timestamp) -> io::Result<()> {
    let oldest = now.checked_sub(SignedDuration::from_hours(24 * i64::from(config.max_age_days)));
    let oldest = oldest.ok().filter(|_| config.max_age_days > 0).unwrap_or(Timestamp::MIN);
    for (index, (time, path)) in names.list()?.into_iter().enumerate() {
        if time < oldest || (config.max_backups > 0 && index >= config.max_backups) {
            fs::remove_file(&path)?;
        } else if config.compress && path.extension().is_none_or(|extension| extension != "gz") {
            compress(&path)?;
        }
    }
    Ok(())
}

fn compress(path: &Path) -> io::Result<()> {
    let mut gz_path = path.as_os_str().to_owned();
    gz_path.push(".gz");
    let file = File::options().create(true).truncate(true).write(true).mode(0o600).open(&gz_path)?;
    let mut encoder = GzEncoder::new(file, Compression::new(1));
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}
