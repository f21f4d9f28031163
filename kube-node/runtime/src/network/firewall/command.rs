//! Runs firewall CLIs such as `iptables` and `firewall-cmd`.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// The command timeout. It is long because `firewall-cmd` takes many seconds while the host boots.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// The directories searched for firewall binaries, because `su` and cron may omit them from `PATH`.
const SEARCH_DIRS: [&str; 3] = ["/usr/sbin", "/sbin", "/usr/bin"];

/// Returns the path of a binary, if it is installed.
pub(super) fn find(name: &str) -> Option<PathBuf> {
    SEARCH_DIRS.iter().map(|dir| PathBuf::from(dir).join(name)).find(|file| file.is_file())
}

/// Runs a command and returns its stdout. The error names the command, and has its stderr.
pub(super) async fn run(name: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let mut command = Command::new(find(name).unwrap_or_else(|| name.into()));
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let ran = async {
        let mut child = command.kill_on_drop(true).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // Ignore write errors: a command that exits early reports its own error.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let ran = tokio::time::timeout(COMMAND_TIMEOUT, ran).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
    let output = ran.map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;

    if !output.status.success() {
        return Err(io::Error::other(format!("{name}: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
