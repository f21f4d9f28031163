//! Lists and kills processes, each given as its directory in `/proc`.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_cluster_compose::Failure;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the directories of all processes in `/proc`.
pub(crate) fn processes() -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter(|entry| entry.file_name().as_bytes().iter().all(u8::is_ascii_digit));
    processes.map(|entry| entry.path())
}

/// Kills the selected processes until none is left.
pub(crate) async fn kill_all(is_selected: impl Fn(&Path) -> bool) -> Result<(), Failure> {
    // The pidfd is opened first, so that a reused PID is never signalled.
    let kill = |process: PathBuf| {
        let pidfd = pidfd_open(pid(&process)?, PidfdFlags::empty()).ok()?;
        (is_selected(&process) && parent(&process).is_some()).then(|| pidfd_send_signal(pidfd, Signal::KILL))
    };

    let killed = async {
        // A process that is reparented during one pass shows only in the next.
        while processes().chain(processes()).filter_map(kill).count() > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(KILL_TIMEOUT, killed).await.map_err(|_| "a process of the node does not exit".into())
}

pub(crate) fn pid(process: &Path) -> Option<Pid> {
    Pid::from_raw(process.file_name()?.to_str()?.parse().ok()?)
}

/// Returns `None` for a process that has exited.
pub(crate) fn parent(process: &Path) -> Option<PathBuf> {
    let status = fs::read(process.join("status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);

    let has_exited = field("State:")?.starts_with('Z') && field("Threads:")? == "1";
    field("PPid:").filter(|_| !has_exited).map(|parent| Path::new("/proc").join(parent))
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
