//! Runs a firewall's own program.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// `firewall-cmd` takes many seconds on a machine that is booting.
const PATIENCE: Duration = Duration::from_secs(90);
/// `su` and cron leave these out of `PATH`.
const FOLDERS: [&str; 3] = ["/usr/sbin", "/sbin", "/usr/bin"];

/// Where the program is, if it is installed.
pub(super) fn find(name: &str) -> Option<PathBuf> {
    FOLDERS.iter().map(|folder| PathBuf::from(folder).join(name)).find(|file| file.is_file())
}

/// What the program prints, or why it failed.
pub(super) async fn run(name: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let mut command = Command::new(find(name).unwrap_or_else(|| name.into()));
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let ran = async {
        let mut child = command.kill_on_drop(true).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A program that ends early says why itself.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let ran = tokio::time::timeout(PATIENCE, ran).await.map_err(|_| format!("{name}: timed out"))?;
    let output = ran.map_err(|error| format!("{name}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{name}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
