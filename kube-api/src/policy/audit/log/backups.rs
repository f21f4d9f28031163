//! The naming, retention and compression of rotated audit log files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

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
        let dir = path.parent().filter(|dir| !dir.is_empty()).unwrap_or(Path::new("."));
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let extension = path.extension().map_or_default(|extension| format!(".{}", extension.display()));
        Self { dir: dir.to_owned(), stem, extension }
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
        if let Ok(text) = fs::read_to_string(&record)
            && let Ok(recorded) = text.trim().parse()
        {
            return recorded;
        }

        if let Err(error) = fs::write(&record, format!("{newest}\n")) {
            tracing::warn!(
                path = %record.display(),
                %error,
                "failed to record which audit logs to keep, so the default retention limits do not apply"
            );
        }
        newest
    }

    /// Lists all rotated files, newest first.
    fn list(&self) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let mut backups = Vec::new();
        // An unreadable entry is skipped, so that the other files are still cleaned up.
        for entry in fs::read_dir(&self.dir)?.flatten() {
            if let Some(name) = entry.file_name().to_str()
                && let Some(time) = self.parse_time(name)
            {
                backups.push((time, entry.path()));
            }
        }
        backups.sort_by(|a, b| b.cmp(a));
        Ok(backups)
    }
}

impl LogBackups {
    /// Starts the cleanup thread, which runs once immediately and then on request.
    pub(super) fn start(config: &LogConfig) -> io::Result<Self> {
        let names = LogBackupNaming::new(&config.path);
        let (cleanup_sender, requests) = channel();
        let files = names.clone();
        let config = config.clone();
        let thread = std::thread::Builder::new()
            .name("audit-log-old".to_owned())
            .spawn(move || cleanup_loop(&files, &config, &requests))?;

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
            // This fails only if the thread has panicked, and logging goes on without cleanup.
            let _ = cleanup_sender.send(());
        }
    }
}

/// Waits for pending cleanup, so that no file is left half compressed.
impl Drop for LogBackups {
    fn drop(&mut self) {
        // Closing the channel ends the thread.
        self.cleanup_sender = None;
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported a panic of the thread.
            let _ = thread.join();
        }
    }
}

/// Limits on the rotated files. A limit of 0 does not apply.
struct Retention {
    max_backups: usize,
    max_age_days: u32,
}

impl Retention {
    /// Whether a file is to be deleted, given its age and the number of newer files.
    fn is_exceeded(&self, newer_files: usize, age: SignedDuration) -> bool {
        let max_age = SignedDuration::from_hours(24 * i64::from(self.max_age_days));
        let is_too_old = self.max_age_days > 0 && age > max_age;
        let is_surplus = self.max_backups > 0 && newer_files >= self.max_backups;
        is_too_old || is_surplus
    }
}

fn cleanup_loop(names: &LogBackupNaming, config: &LogConfig, requests: &Receiver<()>) {
    while requests.recv().is_ok() {
        if let Err(error) = tidy(names, config, Clock::system().now()) {
            tracing::error!(
                dir = %names.dir.display(),
                %error,
                "cleanup of rotated audit logs failed, retrying after the next rotation"
            );
        }
    }
}

/// Deletes the rotated files that exceed the retention limits, and compresses the others if so configured.
fn tidy(names: &LogBackupNaming, config: &LogConfig, now: Timestamp) -> io::Result<()> {
    let versioned = &config.versioned;
    let configured = Retention { max_backups: config.max_backups, max_age_days: config.max_age_days };
    let default = Retention { max_backups: versioned.max_backups, max_age_days: versioned.max_age_days };

    let backups = names.list()?;
    let Some(&(newest, _)) = backups.first() else { return Ok(()) };

    // Unlike configured limits, the default ones never delete a file that was rotated before they took effect.
    let defaults_since = if versioned.limits_retention() { Some(names.spared_until(newest)) } else { None };

    for (index, (time, path)) in backups.into_iter().enumerate() {
        let age = now.duration_since(time);
        let defaults_apply = defaults_since.is_some_and(|since| time > since);
        if configured.is_exceeded(index, age) || (defaults_apply && default.is_exceeded(index, age)) {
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
    let mut encoder = GzEncoder::new(file, Compression::fast());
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
