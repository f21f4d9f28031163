//! Prints startup progress to the terminal.

use tokio::time::Instant;

use crate::output::activity::Activity;
use crate::output::logging::LogFlags;
use crate::output::{activity, role_logs, stdio};

/// Prints one line per component as it becomes ready, with the milliseconds since the previous step and since
/// the start.
#[derive(Clone, Debug)]
pub struct Progress {
    start: Instant,
    last: Instant,
    /// Whether lines go to the log instead of the terminal.
    is_logged: bool,
}

impl Progress {
    /// Starts the timer.
    #[expect(clippy::new_without_default, reason = "it reads the clock, which a default should not")]
    pub fn new() -> Self {
        let now = Instant::now();
        Self { start: now, last: now, is_logged: false }
    }

    /// Like [`new`](Self::new), but logs its lines and leaves the terminal alone.
    pub fn logged() -> Self {
        Self { is_logged: true, ..Self::new() }
    }

    /// Shows a long-running task, unless the lines are logged.
    pub fn activity(&self, name: impl Into<String>) -> Activity {
        if self.is_logged { Activity::hidden() } else { Activity::start(name) }
    }

    /// Reports that `component` is ready, with a human-readable `detail`.
    pub fn ready(&mut self, component: &str, detail: &str) {
        let now = Instant::now();
        let step = (now - self.last).as_millis();
        let total = (now - self.start).as_millis();
        self.last = now;
        role_logs::say(component, &format!("ready after {total} ms: {detail}"));
        self.say(&format!("  {component:<22} ready in {step:>5} ms  (at {total:>5} ms)  {detail}"));
    }

    /// Prints a free-form line. With JSON logs, logs it instead.
    #[expect(clippy::print_stdout, reason = "a test harness captures only the macro")]
    pub fn say(&self, line: &str) {
        activity::erase();
        match LogFlags::active() {
            flags if self.is_logged || flags.is_some_and(LogFlags::is_json) => {
                for line in line.lines().map(str::trim).filter(|line| !line.is_empty()) {
                    tracing::info!("{line}");
                }
            }
            Some(_) => stdio::print_line(line),
            // No `main` of ours runs, as in a test. `println!` panics once a pipe's reader has exited.
            None => drop(std::panic::catch_unwind(|| println!("{line}"))),
        }
    }
}
