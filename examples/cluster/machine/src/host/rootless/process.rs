//! Identifies processes, and finds the host's programs.

use std::fs;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{Access, access};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use serde::{Deserialize, Serialize};

/// A process, told apart from a later one with the same PID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Process {
    pub(super) pid: u32,
    start_ticks: u64,
    boot_id: String,
}

impl Process {
    /// Returns the process with this PID, unless it has exited.
    pub(super) fn find(pid: u32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned();
        Some(Self { pid, start_ticks: start_ticks(&String::from_utf8_lossy(&stat))?, boot_id })
    }

    pub(super) fn is_running(&self) -> bool {
        Self::find(self.pid).as_ref() == Some(self)
    }

    /// Returns a pidfd, unless the process has exited. Unlike the PID, it never refers to a later process.
    pub(super) fn open(&self) -> Option<OwnedFd> {
        let pidfd = pidfd_open(Pid::from_raw(self.pid.try_into().ok()?)?, PidfdFlags::empty()).ok()?;
        self.is_running().then_some(pidfd)
    }

    pub(super) fn proc_dir(&self) -> PathBuf {
        format!("/proc/{}", self.pid).into()
    }
}

/// Returns the start time in `/proc/PID/stat`, or `None` for a zombie.
fn start_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit(')').next()?.split_whitespace();
    fields.next().filter(|state| *state != "Z")?;
    fields.nth(18)?.parse().ok()
}

/// Searches `PATH` for a program.
pub(super) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut candidates = std::env::split_paths(&path).map(|dir| dir.join(name));
    candidates.find(|program| program.is_file() && access(program, Access::EXEC_OK).is_ok())
}

/// Returns the user's runtime directory, unless `su` has left another user's in the environment.
pub(super) fn runtime_dir() -> Option<PathBuf> {
    let dir = PathBuf::from(std::env::var_os("XDG_RUNTIME_DIR")?);
    (dir.is_absolute() && access(&dir, Access::WRITE_OK).is_ok()).then_some(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_pid_is_not_the_same_process() {
        let own = Process::find(std::process::id()).unwrap();
        assert!(own.open().is_some());
        assert!(Process { start_ticks: own.start_ticks + 1, ..own.clone() }.open().is_none());
        assert!(!Process { boot_id: "earlier".into(), ..own }.is_running());
    }

    #[test]
    fn zombie_process_has_exited() {
        let stat = |state| format!("7 (a) b) {state} 1 7 7 0 -1 4194560 90 0 0 0 1 2 3 4 20 0 1 0 555 1024");
        assert_eq!((start_ticks(&stat("S")), start_ticks(&stat("Z"))), (Some(555), None));
    }
}
