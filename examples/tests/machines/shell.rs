//! Shell commands, polling and progress output.

use std::process::Command;
use std::time::Duration;

use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(180);

/// The output of a command that succeeded, or of one that failed.
pub(crate) type Output = Result<String, String>;

pub(crate) fn shell(script: &str) -> Output {
    let output = Command::new("bash").args(["-ec", script]).output().unwrap();
    if !output.status.success() {
        return Err(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Repeats `attempt` until it succeeds. On a timeout, panics with its last error.
#[track_caller]
pub(crate) fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(started.elapsed() < TIMEOUT, "timed out: {error}"),
        }
        sleep(Duration::from_millis(500));
    }
}

pub(crate) fn ensure(condition: bool, error: String) -> Result<(), String> {
    condition.ok_or(error)
}

#[track_caller]
pub(crate) fn assert_contains(output: &str, expected: &[&str]) {
    for text in expected {
        assert!(output.contains(text), "expected {text:?} in:\n{output}");
    }
}

#[track_caller]
pub(crate) fn assert_refused(output: Output, cause: &str) {
    assert!(output.as_ref().is_err_and(|error| error.contains(cause)), "expected {cause:?}: {output:?}");
}

#[expect(clippy::disallowed_methods, reason = "other processes run in real time")]
pub(crate) fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}

#[expect(clippy::print_stderr, reason = "a test of several minutes shows its progress")]
pub(crate) fn progress(message: &str) {
    eprintln!("{} {message}", jiff::Timestamp::now().strftime("%T"));
}
