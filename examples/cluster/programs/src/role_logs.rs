//! What each role of a process says, as a log of its own in the format of container runtimes, where one asks for it.

use std::collections::BTreeMap;
use std::fs::{File, create_dir_all};
use std::io;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use jiff::Timestamp;
use parking_lot::Mutex;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::registry::LookupSpan;

/// The most that is kept of a role until somebody says where its log is, in bytes; what comes later is only printed.
const WAITING: usize = 64 << 10;

/// Roles by the crate that does their work, and by what the progress calls them.
const ROLES: [(&str, &str, &str); 4] = [
    ("kube_api", "kube-apiserver", "kube-apiserver"),
    ("kube_ctrl", "kube-controllers", "kube-controller-manager"),
    ("kube_sched", "kube-scheduler", "kube-scheduler"),
    ("kube_store", "store", "etcd"),
];

#[derive(Debug, Default)]
struct Log {
    /// What was said before there was a file.
    waiting: Vec<u8>,
    file: Option<(PathBuf, File)>,
}

static LOGS: Mutex<BTreeMap<&'static str, Log>> = Mutex::new(BTreeMap::new());
static KEPT: AtomicBool = AtomicBool::new(false);

/// Keeps such logs from now on; to be called before anything is logged.
pub fn keep() {
    KEPT.store(true, Ordering::Relaxed);
}

/// Adds to the log of the role that the progress calls `component`; there need not be one.
pub fn say(component: &str, text: &str) {
    if KEPT.load(Ordering::Relaxed)
        && let Some((.., role)) = ROLES.iter().find(|(_, known, _)| *known == component)
    {
        write(role, text.as_bytes());
    }
}

fn write(role: &'static str, text: &[u8]) {
    let (mut logs, now) = (LOGS.lock(), Timestamp::now());
    let log = logs.entry(role).or_default();
    for line in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let entry = [format!("{now} stderr F ").as_bytes(), line, b"\n"].concat();
        match &mut log.file {
            // Nothing can be done about a full disk here.
            Some((_, file)) => drop(file.write_all(&entry)),
            None if log.waiting.len() + entry.len() <= WAITING => log.waiting.extend(entry),
            None => {}
        }
    }
}

/// From now on the role's log is this file.
///
/// # Errors
/// If it can't be made.
pub fn open(role: &str, path: &Path) -> io::Result<()> {
    let Some((.., role)) = ROLES.iter().find(|(.., known)| *known == role) else { return Ok(()) };
    path.parent().map_or(Ok(()), create_dir_all)?;
    let mut file = File::options().create(true).append(true).open(path)?;
    let mut logs = LOGS.lock();
    let log = logs.entry(role).or_default();
    file.write_all(&std::mem::take(&mut log.waiting))?;
    log.file = Some((path.to_owned(), file));
    Ok(())
}

/// Begins the file anew that was moved away.
///
/// # Errors
/// If it can't be made.
pub fn reopen(role: &str) -> io::Result<()> {
    let path = LOGS.lock().get(role).and_then(|log| Some(log.file.as_ref()?.0.clone()));
    path.map_or(Ok(()), |path| open(role, &path))
}

/// What writes these logs, where they are [kept](keep).
pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> Option<impl Layer<S>> {
    let layer = || tracing_subscriber::fmt::layer().with_ansi(false).without_time().with_writer(ByCrate);
    KEPT.load(Ordering::Relaxed).then(layer)
}

/// Sends an event to the log of the role whose crate has said it.
struct ByCrate;

/// One event on its way into a log, or into none.
struct Event(Option<&'static str>);

impl<'a> MakeWriter<'a> for ByCrate {
    type Writer = Event;

    fn make_writer(&'a self) -> Event {
        Event(None)
    }

    fn make_writer_for(&'a self, about: &Metadata<'_>) -> Event {
        let name = about.target().split("::").next().unwrap_or_default();
        Event(ROLES.iter().find(|(known, ..)| *known == name).map(|(.., role)| *role))
    }
}

impl Write for Event {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if let Some(role) = self.0 {
            write(role, text);
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_has_a_log_of_what_its_crate_says() {
        let folder = tempfile::tempdir().expect("a folder");
        let (path, old) = (folder.path().join("a/0.log"), folder.path().join("old"));
        keep();
        say("kube-scheduler", "early");
        say("kubelet", "of no role");
        open("kube-scheduler", &path).expect("a log");
        let subscriber = tracing_subscriber::registry::Registry::default();
        let subscriber = tracing_subscriber::layer::SubscriberExt::with(subscriber, layer());
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(target: "kube_sched::driver", "late");
            tracing::warn!(target: "kube_schedule", "another's");
        });
        std::fs::rename(&path, &old).expect("moved");
        reopen("kube-scheduler").expect("a new log");
        say("kube-scheduler", "later");
        let texts = |path: &Path| -> Vec<String> {
            let text = std::fs::read_to_string(path).expect("a log");
            text.lines().filter_map(|line| Some(line.split_once(" stderr F ")?.1.to_owned())).collect()
        };
        assert_eq!(texts(&old), ["early", " WARN kube_sched::driver: late"]);
        assert_eq!(texts(&path), ["later"]);
    }
}
