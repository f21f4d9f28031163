//! The running binary, and the one that is installed at its path.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::process::Command;

use crate::state::rollout::InstalledBinary;

/// The running binary, even after it has been replaced.
pub(crate) const RUNNING: &str = "/proc/self/exe";
const TIMEOUT: Duration = Duration::from_secs(60);

static PATH: LazyLock<PathBuf> = LazyLock::new(find_path);
static HAS_CLUSTER_CLI: AtomicBool = AtomicBool::new(false);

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
    let candidates = match name.as_os_str().as_bytes().contains(&b'/') {
        true => vec![name.clone()],
        false => {
            let dirs = std::env::var_os("PATH").unwrap_or_default();
            std::env::split_paths(&dirs).map(|dir| dir.join(&name)).collect()
        }
    };

    // After a restart from `RUNNING`, no candidate is the running file, and the name is the path.
    let found = candidates.into_iter().find(|file| is_running(file));
    let found = found.or_else(|| (name.is_absolute() && name.exists()).then_some(name));
    found.map_or_else(std::env::current_exe, std::path::absolute).unwrap_or_default()
}

/// Whether `file` is the running binary.
pub(crate) fn is_running(file: &Path) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    inode(file).is_some_and(|theirs| Some(theirs) == inode(Path::new(RUNNING)))
}

/// Checks that the installed binary runs, and accepts this machine's configuration and data directory.
pub(crate) async fn check_installed() -> Result<InstalledBinary, String> {
    if !HAS_CLUSTER_CLI.load(Ordering::Relaxed) {
        return Err("its program does not have the command line of `cluster`".into());
    }

    let version = run("does not run", &["--version"], Vec::new()).await?;
    let build = version.split_once(' ').map_or(&*version, |(_, build)| build).to_owned();

    let is_running = is_running(path());
    if !is_running {
        run("is a release without `cluster upgrade`", &["upgrade", "--help"], Vec::new()).await?;
        let flags = std::env::args_os().skip(1).collect();
        run("refuses the configuration", &["config", "validate"], flags).await?;
    }
    Ok(InstalledBinary { path: path().display().to_string(), build, is_running })
}

/// Runs the installed binary, and returns the first line of its output.
async fn run(failure: &str, words: &[&str], flags: Vec<OsString>) -> Result<String, String> {
    let failed = |cause: &str| format!("{} {failure}: {cause:.300}", path().display());
    let mut command = Command::new(path());
    command.args(words).args(flags).env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).kill_on_drop(true);

    let output =
        tokio::time::timeout(TIMEOUT, command.output()).await.map_err(|_| failed("it does not exit"))?;
    let output = output.map_err(|error| failed(&error.to_string()))?;
    if output.status.success() {
        return Ok(format!(
            "{:.100}",
            String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default()
        ));
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    let cause = stderr.lines().find_map(|line| line.strip_prefix("error: ")).or(stderr.lines().last());
    Err(failed(cause.unwrap_or(&output.status.to_string())))
}
