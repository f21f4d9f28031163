//! Lists and kills processes, each given as its directory in `/proc`.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_cluster_compose::Failure;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::host::directory::readable_entries;

const KILL_TIMEOUT: Duration = Duration::from_secs(30);
const KILL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the directories of all processes in `/proc`.
pub(crate) fn processes() -> impl Iterator<Item = PathBuf> {
    readable_entries(Path::new("/proc"))
        .filter(|entry| entry.file_name().as_bytes().iter().all(u8::is_ascii_digit))
        .map(|entry| entry.path())
}

/// Kills the selected processes until none is left.
pub(crate) async fn kill_all(is_selected: impl Fn(&Path) -> bool) -> Result<(), Failure> {
    let killed = async {
        loop {
            // A process that is reparented during one pass shows only in the next.
            let first_pass = kill_once(&is_selected);
            let second_pass = kill_once(&is_selected);
            if first_pass == 0 && second_pass == 0 {
                break;
            }
            tokio::time::sleep(KILL_INTERVAL).await;
        }
    };
    tokio::time::timeout(KILL_TIMEOUT, killed).await.map_err(|_| "a process of the node does not exit".into())
}

/// Sends SIGKILL to the selected processes that have not exited, and returns their number.
fn kill_once(is_selected: impl Fn(&Path) -> bool) -> usize {
    let mut count = 0;
    for process in processes() {
        // The pidfd is opened first, so that a reused PID is never signalled.
        let Some(pid) = pid(&process) else { continue };
        let Ok(pidfd) = pidfd_open(pid, PidfdFlags::empty()) else { continue };

        if is_selected(&process) && !has_exited(&process) {
            // A process that survives is found again by the next pass.
            let _ = pidfd_send_signal(pidfd, Signal::KILL);
            count += 1;
        }
    }
    count
}

/// Whether a process is gone or a zombie. A zombie stays in `/proc` until it is reaped, however often it is killed.
fn has_exited(process: &Path) -> bool {
    parent(process).is_none()
}

pub(crate) fn pid(process: &Path) -> Option<Pid> {
    Pid::from_raw(process.file_name()?.to_str()?.parse().ok()?)
}

/// Returns the parent of a process, or `None` if the process has exited.
pub(crate) fn parent(process: &Path) -> Option<PathBuf> {
    let status = fs::read(process.join("status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);

    // The state is that of the main thread, which other threads may outlive.
    if field("State:")?.starts_with('Z') && field("Threads:")? == "1" {
        return None;
    }
    Some(Path::new("/proc").join(field("PPid:")?))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[tokio::test]
    async fn kill_all_ends_only_selected_processes() {
        let spawn = || Command::new("cat").stdin(Stdio::piped()).spawn();
        let mut selected = spawn().unwrap();
        let mut other = spawn().unwrap();

        kill_all(|process| pid(process) == Some(Pid::from_child(&selected))).await.unwrap();
        assert_eq!(selected.wait().unwrap().code(), None);
        assert_eq!(other.wait().unwrap().code(), Some(0));
    }
}
