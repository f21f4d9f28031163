//! The running binary, and the one that is installed at its path.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::process::Command;

use crate::state::rollout::InstalledBinary;
use crate::state::volume_dirs::owner::is_same_file;

/// The running binary, even after it has been replaced.
pub(crate) const RUNNING: &str = "/proc/self/exe";
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_OUTPUT_CHARS: usize = 100;
const MAX_CAUSE_CHARS: usize = 300;

static PATH: LazyLock<PathBuf> = LazyLock::new(find_path);
static HAS_CLUSTER_CLI: AtomicBool = AtomicBool::new(false);

/// The reason why a machine cannot switch to its installed binary.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstalledBinaryError {
    #[error("its program does not have the command line of `cluster`")]
    NoClusterCli,
    #[error("{}", reason("does not run", .0))]
    NotRunnable(#[source] RunError),
    #[error("{}", reason("is a release without `cluster upgrade`", .0))]
    NoUpgradeCommand(#[source] RunError),
    #[error("{}", reason("refuses the configuration", .0))]
    ConfigRejected(#[source] RunError),
}

/// A failed run of the installed binary.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    Spawn(#[from] io::Error),
    #[error("it does not exit")]
    Timeout,
    /// The binary has exited with an error, and has given this message.
    #[error("{message}")]
    Exit { message: String },
}

/// Records that this program has the command line of `cluster`, through which an upgrade checks its successor.
pub fn allow_upgrades() {
    HAS_CLUSTER_CLI.store(true, Ordering::Relaxed);
}

/// Returns the path by which the program was started. Symlinks stay unresolved, since an installer may change them.
/// The first call must precede any replacement of the file.
pub(crate) fn path() -> &'static Path {
    &PATH
}

fn find_path() -> PathBuf {
    let name = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let candidates = if name.as_os_str().as_bytes().contains(&b'/') {
        vec![name.clone()]
    } else {
        let dirs = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&dirs).map(|dir| dir.join(&name)).collect()
    };

    let path = match candidates.into_iter().find(|file| is_running(file)) {
        Some(file) => std::path::absolute(file),
        // After a restart from `RUNNING`, no candidate is the running file, and the name is the path.
        None if name.is_absolute() && name.exists() => std::path::absolute(name),
        None => std::env::current_exe(),
    };
    path.unwrap_or_default()
}

/// Whether `file` is the running binary.
pub(crate) fn is_running(file: &Path) -> bool {
    is_same_file(file, Path::new(RUNNING))
}

/// Checks that the installed binary runs, and accepts this machine's configuration and data directory.
pub(crate) async fn check_installed() -> Result<InstalledBinary, InstalledBinaryError> {
    if !HAS_CLUSTER_CLI.load(Ordering::Relaxed) {
        return Err(InstalledBinaryError::NoClusterCli);
    }

    let version = run(&["--version"], Vec::new()).await.map_err(InstalledBinaryError::NotRunnable)?;
    let build = version.split_once(' ').map_or(&*version, |(_, build)| build).to_owned();

    let is_running = is_running(path());
    if !is_running {
        run(&["upgrade", "--help"], Vec::new()).await.map_err(InstalledBinaryError::NoUpgradeCommand)?;

        let flags = std::env::args_os().skip(1).collect();
        run(&["config", "validate"], flags).await.map_err(InstalledBinaryError::ConfigRejected)?;
    }
    Ok(InstalledBinary { path: path().display().to_string(), build, is_running })
}

fn reason(conclusion: &str, error: &RunError) -> String {
    let cause = error.to_string();
    format!("{} {conclusion}: {cause:.MAX_CAUSE_CHARS$}", path().display())
}

/// Runs the installed binary, and returns the first line of its output.
async fn run(words: &[&str], flags: Vec<OsString>) -> Result<String, RunError> {
    let mut command = Command::new(path());
    command.args(words).args(flags).env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await.map_err(|_| RunError::Timeout)??;

    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let line = stderr.lines().find_map(|line| line.strip_prefix("error: ")).or(stderr.lines().last());
        let message = line.map_or_else(|| output.status.to_string(), str::to_owned);
        return Err(RunError::Exit { message });
    }

    let stdout = String::from_utf8_lossy(&output.stdout);
    let first_line = stdout.lines().next().unwrap_or_default();
    Ok(first_line.chars().take(MAX_OUTPUT_CHARS).collect())
}
