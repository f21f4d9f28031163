//! The naming, retention and compression of rotated audit log files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel};

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::{SignedDuration, Timestamp};
use kube_shared_base::Clock;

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
        let name = name.trim_suffix(".gz");
        let time = name.strip_prefix(&self.stem)?.strip_circumfix('-', &self.extension)?;
        let time = jiff::civil::DateTime::strptime(TIMESTAMP_FORMAT, time).ok()?;
        time.to_zoned(jiff::tz::TimeZone::UTC).ok().map(|time| time.timestamp())
    }

    /// Returns the time of the last file that the default limits spare. That is the `newest` one when they first
    /// apply, and is kept in a hidden file beside the log. Without a readable record, every file so far is spared.
    fn spared_until(&self, newest: Timestamp) -> Timestamp {
        let record = self.dir.join(format!(".{}{}.kept-until", self.stem, self.extension));
        let recorded =
            fs::read_to_string(&record).ok().and_then(|text| text.trim().parse::<Timestamp>().ok());
        recorded.unwrap_or_else(|| {
            if let Err(error) = fs::write(&record, format!("{newest}\n")) {
                tracing::warn!(path = %record.display(), %error, "the default limits on audit logs cannot apply");
            }
            newest
        })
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
        let files = names.clone();
        let config = config.clone();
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
    let exceeds = |max_backups: usize, max_age_days: u32, index: usize, time: Timestamp| {
        let max_age = SignedDuration::from_hours(24 * i64::from(max_age_days));
        (max_age_days > 0 && now.duration_since(time) > max_age) || (max_backups > 0 && index >= max_backups)
    };
    let all = names.list()?;
    let defaults = &config.versioned;
    let spared_until = match all.first() {
        Some((newest, _)) if defaults.limits_retention() => names.spared_until(*newest),
        _ => Timestamp::MAX,
    };
    for (index, (time, path)) in all.into_iter().enumerate() {
        if exceeds(config.max_backups, config.max_age_days, index, time)
            || (time > spared_until && exceeds(defaults.max_backups, defaults.max_age_days, index, time))
        {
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

#[cfg(test)]
mod tests {
    use kube_api_schema::Level;

    use super::*;

    #[test]
    fn default_audit_log_retention_follows_the_version_and_spares_earlier_files() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = LogConfig::new(dir.path().join("audit.log"));
        config.versioned.max_backups = 2;
        config.versioned.max_age_days = 30;
        let names = LogBackupNaming::new(&config.path);
        let day = |day: i64| Timestamp::from_second(day * 86_400).unwrap();
        let rotate_on = |days: &[i64]| {
            for at in days {
                fs::write(names.path_for(day(*at)), "").unwrap();
                tidy(&names, &config, day(*at)).unwrap();
            }
            Vec::from_iter(names.list().unwrap().iter().map(|(time, _)| time.as_second() / 86_400))
        };
        config.versioned.set_level(Level::V1_35);
        assert_eq!(rotate_on(&[1, 2, 100]), [100, 2, 1]);
        config.versioned.set_level(Level::V1_36);
        assert_eq!(rotate_on(&[101, 102, 103, 104]), [104, 103, 101, 100, 2, 1]);
        assert_eq!(rotate_on(&[200]), [200, 101, 100, 2, 1]);
    }
}
