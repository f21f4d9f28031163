//! Progress on standard error. Standard output has only the measurements.

use std::fmt::Display;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::server_process;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);

static PROGRESS: LazyLock<Mutex<Progress>> = LazyLock::new(|| {
    let now = Instant::now();
    let step = "starting".to_owned();
    Mutex::new(Progress { step, detail: None, started: now, advanced: now, printed: now })
});

struct Progress {
    step: String,
    detail: Option<String>,
    started: Instant,
    advanced: Instant,
    printed: Instant,
}

/// Begins the next step of the benchmark.
pub(crate) fn step(name: impl Display) {
    server_process::forget_stopped();

    let mut progress = PROGRESS.lock();
    progress.step = name.to_string();
    progress.detail = None;
    let seconds = progress.started.elapsed().as_secs();
    drop(progress);

    report(format!("[{seconds} s] {name}"));
}

/// Prints a result of the current step, and restarts its timeout.
pub(crate) fn report(line: impl Display) {
    PROGRESS.lock().advanced = Instant::now();
    print(line);
}

/// Says what the current step waits for, in heartbeats and errors.
pub(crate) fn set_detail(detail: impl Display) {
    PROGRESS.lock().detail = Some(detail.to_string());
}

pub(crate) fn current_step() -> String {
    let progress = PROGRESS.lock();
    match &progress.detail {
        Some(detail) => format!("{} ({detail})", progress.step),
        None => progress.step.clone(),
    }
}

/// Returns the time since the last step or report.
pub(crate) fn stalled_for() -> Duration {
    PROGRESS.lock().advanced.elapsed()
}

/// Repeats the current step if nothing has been printed for a while.
pub(crate) fn heartbeat() {
    let Progress { started, printed, .. } = *PROGRESS.lock();
    if printed.elapsed() >= HEARTBEAT_INTERVAL {
        print(format!("[{} s] ... {}", started.elapsed().as_secs(), current_step()));
    }
}

#[expect(clippy::print_stderr, reason = "standard output has only the measurements")]
pub(crate) fn print(line: impl Display) {
    PROGRESS.lock().printed = Instant::now();
    eprintln!("{line}");
}
