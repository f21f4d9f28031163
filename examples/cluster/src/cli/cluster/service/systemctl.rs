//! Runs systemd's command-line tools.

use std::io;

use serde::Deserialize;
use tokio::process::Command;

use super::UNIT_NAME;

/// A failure of `systemctl` or `journalctl`.
#[derive(Debug, thiserror::Error)]
pub(super) enum ToolError {
    #[error("{program}: {source}")]
    Spawn { program: &'static str, source: io::Error },
    #[error("{program}: {stderr}")]
    Failed { program: &'static str, stderr: String },
}

/// A line of the log with `--log-format=json`.
#[derive(Deserialize)]
struct LogRecord {
    level: String,
    msg: String,
}

/// Runs `systemctl`, and returns its standard output.
pub(super) async fn systemctl(arguments: &[&str]) -> Result<String, ToolError> {
    run("systemctl", arguments).await
}

/// Returns the unit's most recent error message from the journal.
pub(super) async fn last_error() -> Option<String> {
    // Without a journal, the caller still has the error of `systemctl`.
    let arguments = ["--unit", UNIT_NAME, "--since=-1min", "--lines=20", "--output=cat"];
    let log = run("journalctl", &arguments).await.ok()?;
    log.lines().rev().find_map(error_message)
}

/// Returns the message of a log line that is an error, in the text format or in JSON.
fn error_message(line: &str) -> Option<String> {
    if let Some(message) = line.strip_prefix("error: ") {
        return Some(message.to_owned());
    }

    match serde_json::from_str::<LogRecord>(line) {
        Ok(record) if record.level == "error" => Some(record.msg),
        _ => None,
    }
}

async fn run(program: &'static str, arguments: &[&str]) -> Result<String, ToolError> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .await
        .map_err(|source| ToolError::Spawn { program, source })?;

    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(ToolError::Failed { program, stderr });
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
