//! Shows on a terminal what a long-running command is doing, on one line of stderr that is redrawn.

use std::io::{IsTerminal, Write};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// Work that ends sooner shows nothing.
const DELAY: Duration = Duration::from_millis(500);
const ERASE_LINE: &str = "\r\x1b[K";

static SCREEN: Mutex<Screen> = Mutex::new(Screen { tasks: Vec::new(), is_drawn: false, has_thread: false });

struct Screen {
    /// The running tasks, innermost last.
    tasks: Vec<Weak<Task>>,
    is_drawn: bool,
    has_thread: bool,
}

#[derive(Debug)]
struct Task {
    name: String,
    detail: Mutex<String>,
    started: Instant,
}

/// Shows a task and its duration until it is dropped. Does nothing unless stderr is a terminal.
#[derive(Debug)]
#[must_use = "the line disappears when this is dropped"]
pub struct Activity(Option<Arc<Task>>);

impl Activity {
    /// Starts to show `name`, in place of any enclosing activity.
    pub fn start(name: impl Into<String>) -> Self {
        if !std::io::stderr().is_terminal() || std::env::var_os("TERM").is_some_and(|term| term == "dumb") {
            return Self::hidden();
        }
        let task = Arc::new(Task { name: name.into(), detail: Mutex::default(), started: Instant::now() });
        let mut screen = SCREEN.lock();
        screen.tasks.push(Arc::downgrade(&task));
        // A thread keeps drawing while the command blocks, which a task might not.
        if !screen.has_thread {
            screen.has_thread = std::thread::Builder::new().spawn(redraw).is_ok();
        }
        Self(Some(task))
    }

    pub(crate) fn hidden() -> Self {
        Self(None)
    }

    /// Sets the text after the name, such as a count.
    pub fn set_detail(&self, detail: String) {
        if let Some(task) = &self.0 {
            *task.detail.lock() = detail;
        }
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            let mut screen = SCREEN.lock();
            drop(task);
            screen.erase();
        }
    }
}

/// Erases the line before other output. It is drawn again below that.
pub(crate) fn erase() {
    SCREEN.lock().erase();
}

impl Screen {
    fn erase(&mut self) {
        if self.is_drawn {
            self.is_drawn = false;
            // A failure of stderr cannot be reported anywhere.
            let _ = write!(std::io::stderr(), "{ERASE_LINE}");
        }
    }
}

/// Draws the innermost task until none is left.
fn redraw() {
    let mut screen = SCREEN.lock();
    let timer = Condvar::new();
    loop {
        // Nothing notifies the condition variable: this sleeps with the lock released.
        timer.wait_for(&mut screen, REDRAW_INTERVAL);
        screen.tasks.retain(|task| task.strong_count() > 0);
        let Some(task) = screen.tasks.last().and_then(Weak::upgrade) else { break };
        if task.started.elapsed() >= DELAY {
            let columns = rustix::termios::tcgetwinsize(std::io::stderr()).map_or(0, |size| size.ws_col);
            let line = render(&task.name, &task.detail.lock(), task.started.elapsed(), columns.into());
            let _ = write!(std::io::stderr(), "{ERASE_LINE}{line}");
            screen.is_drawn = true;
        }
    }
    screen.has_thread = false;
}

/// Renders a line that does not wrap, because only the last row could be erased. An unknown width is 0.
fn render(name: &str, detail: &str, elapsed: Duration, columns: usize) -> String {
    /// The width that is assumed for a terminal that reports none.
    const DEFAULT_COLUMNS: usize = 80;

    let separator = if detail.is_empty() { "" } else { ": " };
    let line = format!("[{} s] {name}{separator}{detail}", elapsed.as_secs());

    // The last column stays free for the cursor.
    let columns = if columns == 0 { DEFAULT_COLUMNS } else { columns };
    line.chars().filter(|char| !char.is_control()).take(columns - 1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn activity_line_fits_terminal_width() {
        let line = |detail, columns| render("drain", detail, Duration::from_millis(3900), columns);
        assert_eq!(line("", 0), "[3 s] drain");
        assert_eq!(line("2 pods\n left", 80), "[3 s] drain: 2 pods left");
        assert_eq!(line("2 pods left", 15), "[3 s] drain: 2");
    }
}
