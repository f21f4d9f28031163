//! Files that were put aside: their names, how long they are kept, and compressing them.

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

/// The time in a name, as upstream writes it.
const TIME: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// Looks after them on a thread of its own, since compressing takes long and the log goes on.
#[derive(Debug)]
pub(super) struct Old {
    names: Names,
    last: Timestamp,
    due: Option<Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

/// `audit-TIME.log` beside `audit.log`.
#[derive(Debug, Clone)]
struct Names {
    dir: PathBuf,
    stem: String,
    extension: String,
}

impl Names {
    fn new(path: &Path) -> Self {
        let part = |part: Option<&std::ffi::OsStr>| part.map(|part| part.to_string_lossy().into_owned());
        let extension = part(path.extension()).map_or(String::new(), |extension| format!(".{extension}"));
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Self { dir: dir.to_owned(), stem: part(path.file_stem()).unwrap_or_default(), extension }
    }

    fn at(&self, time: Timestamp) -> PathBuf {
        self.dir.join(format!("{}-{}{}", self.stem, time.strftime(TIME), self.extension))
    }

    /// When a file was put aside; `None` if it is none of these.
    fn time(&self, name: &str) -> Option<Timestamp> {
        let name = name.strip_suffix(".gz").unwrap_or(name);
        let time = name.strip_prefix(&self.stem)?.strip_prefix('-')?.strip_suffix(&self.extension)?;
        let time = jiff::civil::DateTime::strptime(TIME, time).ok()?;
        time.to_zoned(jiff::tz::TimeZone::UTC).ok().map(|time| time.timestamp())
    }

    /// All that there are, the newest first.
    fn all(&self) -> io::Result<Vec<(Timestamp, PathBuf)>> {
        let entries = fs::read_dir(&self.dir)?.filter_map(Result::ok);
        let aside = entries.filter_map(|entry| Some((self.time(entry.file_name().to_str()?)?, entry.path())));
        let mut all: Vec<_> = aside.collect();
        all.sort_by(|a, b| b.cmp(a));
        Ok(all)
    }
}

impl Old {
    /// Tidies up once, and whenever it is asked to.
    pub(super) fn start(config: &LogConfig) -> io::Result<Self> {
        let names = Names::new(&config.path);
        let (due, asked) = channel();
        let (files, config) = (names.clone(), config.clone());
        let work = move || {
            while asked.recv().is_ok() {
                if let Err(error) = tidy(&files, &config, Clock::system().now()) {
                    tracing::error!(dir = %files.dir.display(), %error, "cleanup of rotated audit logs failed");
                }
            }
        };
        let thread = std::thread::Builder::new().name("audit-log-old".to_owned()).spawn(work)?;
        let old = Self { names, last: Timestamp::MIN, due: Some(due), thread: Some(thread) };
        old.tidy();
        Ok(old)
    }

    /// A name that no file has yet.
    pub(super) fn name(&mut self, now: Timestamp) -> PathBuf {
        let next = self.last.checked_add(SignedDuration::from_millis(1)).unwrap_or(now);
        self.last = now.max(next);
        self.names.at(self.last)
    }

    pub(super) fn tidy(&self) {
        if let Some(due) = &self.due {
            let _ = due.send(());
        }
    }
}

/// Ends when all is tidy, so that no file is left half compressed.
impl Drop for Old {
    fn drop(&mut self) {
        self.due = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn tidy(names: &Names, config: &LogConfig, now: Timestamp) -> io::Result<()> {
    let oldest = now.checked_sub(SignedDuration::from_hours(24 * i64::from(config.max_age_days)));
    let oldest = oldest.ok().filter(|_| config.max_age_days > 0).unwrap_or(Timestamp::MIN);
    for (place, (time, path)) in names.all()?.into_iter().enumerate() {
        if time < oldest || (config.max_backups > 0 && place >= config.max_backups) {
            fs::remove_file(&path)?;
        } else if config.compress && path.extension().is_none_or(|extension| extension != "gz") {
            compress(&path)?;
        }
    }
    Ok(())
}

fn compress(path: &Path) -> io::Result<()> {
    let mut packed = path.as_os_str().to_owned();
    packed.push(".gz");
    let file = File::options().create(true).truncate(true).write(true).mode(0o600).open(&packed)?;
    let mut encoder = GzEncoder::new(file, Compression::new(1));
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}
