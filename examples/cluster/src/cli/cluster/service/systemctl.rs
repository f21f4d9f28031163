//! Runs systemd's command-line tools.

use kube_cluster_compose::Failure;
use serde_json::Value;
use tokio::process::Command;

use super::UNIT_NAME;

/// Runs `systemctl`, and returns its standard output.
pub(super) async fn systemctl(arguments: &[&str]) -> Result<String, Failure> {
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

    match serde_json::from_str::<Value>(line) {
        Ok(record) if record["level"] == "error" => record["msg"].as_str().map(str::to_owned),
        _ => None,
    }
}

async fn run(program: &str, arguments: &[&str]) -> Result<String, Failure> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .await
        .map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()).into());
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
