//! Optional per-component log files in the CRI log format, for components that share a process.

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

use crate::output::log_flags::LogFlags;
use crate::output::log_format::LineFormat;

/// The maximum bytes buffered per component until its log file is opened. Further output goes only to the terminal.
const MAX_BUFFERED_BYTES: usize = 64 << 10;

/// The components that have a log. The first match counts, so a module comes before its parent.
const ROLES: &[Role] = &[
    Role { module: "kube_api", progress_name: "kube-apiserver", log_name: "kube-apiserver" },
    Role { module: "kube_ctrl", progress_name: "kube-controllers", log_name: "kube-controller-manager" },
    Role { module: "kube_sched", progress_name: "kube-scheduler", log_name: "kube-scheduler" },
    Role { module: "kube_store", progress_name: "store", log_name: "etcd" },
    Role { module: "kube_netproxy::dns", progress_name: "cluster DNS", log_name: "kube-dns" },
    Role { module: "kube_netproxy", progress_name: "kube-proxy", log_name: "kube-proxy" },
];

struct Role {
    /// The path of the module whose events go to the log.
    module: &'static str,
    /// The component's name in the progress output.
    progress_name: &'static str,
    log_name: &'static str,
}

impl Role {
    /// Whether an event's target is the role's module, or a module within it.
    fn has_target(&self, target: &str) -> bool {
        target.strip_prefix(self.module).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    }
}

#[derive(Debug)]
enum ComponentLog {
    /// The log file is not open yet, so the output is kept in memory.
    Buffering(Vec<u8>),
    /// The path is kept to reopen the file after a rotation.
    Open { path: PathBuf, file: File },
}

impl ComponentLog {
    fn append(&mut self, entry: &[u8]) {
        match self {
            Self::Buffering(buffer) => {
                let has_room = buffer.len() + entry.len() <= MAX_BUFFERED_BYTES;
                if has_room {
                    buffer.extend_from_slice(entry);
                }
            }
            Self::Open { file, .. } => {
                // A write error, such as a full disk, cannot be logged from within the logger.
                let _ = file.write_all(entry);
            }
        }
    }
}

static LOGS: Mutex<BTreeMap<&'static str, ComponentLog>> = Mutex::new(BTreeMap::new());
static ENABLED: AtomicBool = AtomicBool::new(false);

/// Enables per-component logs. Must be called before anything is logged.
pub fn keep() {
    ENABLED.store(true, Ordering::Relaxed);
}

/// Appends to the log of the component with this name in the progress output, if it has a log.
pub fn say(component: &str, text: &str) {
    if !ENABLED.load(Ordering::Relaxed) {
        return;
    }
    let Some(role) = ROLES.iter().find(|role| role.progress_name == component) else { return };

    let line = if LogFlags::active().is_some_and(LogFlags::is_json) {
        serde_json::json!({"ts": Timestamp::now().to_string(), "level": "info", "msg": text}).to_string()
    } else {
        text.to_owned()
    };
    write(role.log_name, line.as_bytes());
}

fn write(role: &'static str, text: &[u8]) {
    let mut logs = LOGS.lock();
    let now = Timestamp::now();
    let log = logs.entry(role).or_insert(ComponentLog::Buffering(Vec::new()));
    for line in text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        // In the CRI log format, `F` marks a full line.
        let entry = [format!("{now} stderr F ").as_bytes(), line, b"\n"].concat();
        log.append(&entry);
    }
}

/// Opens `path` as the component's log file and flushes the buffered output to it.
///
/// # Errors
/// Fails if the file cannot be created.
pub fn open(role: &str, path: &Path) -> io::Result<()> {
    let Some(role) = ROLES.iter().find(|known| known.log_name == role) else { return Ok(()) };
    if let Some(dir) = path.parent() {
        create_dir_all(dir)?;
    }
    let mut file = File::options().create(true).append(true).open(path)?;

    let mut logs = LOGS.lock();
    if let Some(ComponentLog::Buffering(buffer)) = logs.get(role.log_name) {
        // A full disk loses these lines like any later ones, and does not fail the component.
        let _ = file.write_all(buffer);
    }
    logs.insert(role.log_name, ComponentLog::Open { path: path.to_owned(), file });
    Ok(())
}

/// Reopens a component's log file after rotation.
///
/// # Errors
/// Fails if the file cannot be created.
pub fn reopen(role: &str) -> io::Result<()> {
    let path = match LOGS.lock().get(role) {
        Some(ComponentLog::Open { path, .. }) => path.clone(),
        Some(ComponentLog::Buffering(_)) | None => return Ok(()),
    };
    open(role, &path)
}

/// Closes the log files. Further output is buffered for the next ones.
pub(crate) fn close() {
    LOGS.lock().clear();
}

/// Returns the `tracing` layer that writes the per-component logs, if they are [enabled](keep).
pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> Option<impl Layer<S>> {
    if !ENABLED.load(Ordering::Relaxed) {
        return None;
    }

    // The CRI log format has the time already.
    let is_json = LogFlags::active().is_some_and(LogFlags::is_json);
    Some(LineFormat { is_json, has_time: false }.layer(LogRouter, false))
}

/// Routes each event to a component's log, based on the crate that emitted it.
struct LogRouter;

/// Writes one event to a component's log, or discards it.
struct EventWriter(Option<&'static str>);

impl<'a> MakeWriter<'a> for LogRouter {
    type Writer = EventWriter;

    fn make_writer(&'a self) -> EventWriter {
        EventWriter(None)
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> EventWriter {
        let role = ROLES.iter().find(|role| role.has_target(metadata.target()));
        EventWriter(role.map(|role| role.log_name))
    }
}

impl Write for EventWriter {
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
    fn component_log_receives_events_from_its_crate() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("a/0.log");
        let old = dir.path().join("old");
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

        close();
        say("kube-scheduler", "restarted");
        let next = dir.path().join("b/0.log");
        open("kube-scheduler", &next).expect("the next run's log");
        assert_eq!(texts(&next), ["restarted"]);
    }
}
