//! Identifies processes, and finds the host's programs.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::about;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Access, access};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

/// An exiting process may unmount overlays, which syncs their file system.
const KILL_TIMEOUT: Timespec = Timespec { tv_sec: 120, tv_nsec: 0 };

const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// A process, told apart from a later one with the same PID.
///
/// A process that cannot be examined gives an error. It must not count as exited, because its files are then deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Process {
    pub(crate) pid: u32,
    start_ticks: u64,
    boot_id: String,
}

impl Process {
    /// Returns the process with this PID, unless it has exited.
    pub(crate) fn find(pid: u32) -> io::Result<Option<Self>> {
        let file = format!("/proc/{pid}/stat");
        let stat = match fs::read(&file) {
            Ok(stat) => String::from_utf8_lossy_owned(stat),
            // ESRCH means that the process was reaped between the open and the read.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)) => {
                return Ok(None);
            }
            Err(error) => return Err(about(file, &error)),
        };

        let Some(start_ticks) = start_ticks(&stat) else { return Ok(None) };
        Ok(Some(Self { pid, start_ticks, boot_id: boot_id()? }))
    }

    /// Returns the process with this directory in `/proc`, unless it has exited.
    pub(crate) fn at(proc_dir: &Path) -> io::Result<Option<Self>> {
        let pid = proc_dir.file_name().and_then(|name| name.to_str()?.parse().ok());
        let Some(pid) = pid else { return Ok(None) };
        Self::find(pid)
    }

    pub(crate) fn is_running(&self) -> io::Result<bool> {
        // After a reboot, the PID may belong to a process that this user cannot examine.
        if !self.is_from_this_boot()? {
            return Ok(false);
        }
        Ok(Self::find(self.pid)?.as_ref() == Some(self))
    }

    pub(crate) fn is_from_this_boot(&self) -> io::Result<bool> {
        Ok(boot_id()? == self.boot_id)
    }

    /// Kills the process, and waits until all its threads have exited.
    pub(crate) async fn kill(&self) -> Result<(), Failure> {
        let Some(pidfd) = self.open()? else { return Ok(()) };
        let _gone = pidfd_send_signal(&pidfd, Signal::KILL);

        // A pidfd becomes readable when its process has exited.
        let ready = tokio::task::spawn_blocking(move || {
            retry_on_intr(|| poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], Some(&KILL_TIMEOUT)))
        })
        .await??;
        if ready == 0 {
            return Err(format!("process {} does not exit", self.pid).into());
        }
        Ok(())
    }

    /// Returns a pidfd, unless the process has exited. Unlike the PID, it never refers to a later process.
    pub(crate) fn open(&self) -> io::Result<Option<OwnedFd>> {
        let Some(pid) = self.pid.try_into().ok().and_then(Pid::from_raw) else { return Ok(None) };
        let opened = pidfd_open(pid, PidfdFlags::empty());

        // Checking after the open proves that the PID had not been reused by then.
        if !self.is_running()? {
            return Ok(None);
        }
        match opened {
            Ok(pidfd) => Ok(Some(pidfd)),
            Err(error) => Err(about(format!("process {}", self.pid), &error.into())),
        }
    }

    pub(crate) fn proc_dir(&self) -> PathBuf {
        format!("/proc/{}", self.pid).into()
    }
}

fn boot_id() -> io::Result<String> {
    let text = fs::read_to_string(BOOT_ID_FILE).map_err(|error| about(BOOT_ID_FILE, &error))?;
    Ok(text.trim().to_owned())
}

/// Returns the start time in `/proc/PID/stat`, or `None` for a zombie.
fn start_ticks(stat: &str) -> Option<u64> {
    /// The number of fields between the state and the start time; see proc(5).
    const FIELDS_BETWEEN: usize = 18;

    // The command's name, in parentheses, may contain spaces and parentheses itself.
    let mut fields = stat.rsplit(')').next()?.split_whitespace();
    let state = fields.next()?;
    if state == "Z" {
        return None;
    }
    fields.nth(FIELDS_BETWEEN)?.parse().ok()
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
        let own = Process::find(std::process::id()).unwrap().unwrap();
        assert!(own.open().unwrap().is_some());
        assert!(Process { start_ticks: own.start_ticks + 1, ..own.clone() }.open().unwrap().is_none());
        assert!(!Process { boot_id: "earlier".into(), ..own }.is_running().unwrap());
    }

    #[test]
    fn zombie_process_has_exited() {
        let stat = |state| format!("7 (a) b) {state} 1 7 7 0 -1 4194560 90 0 0 0 1 2 3 4 20 0 1 0 555 1024");
        assert_eq!((start_ticks(&stat("S")), start_ticks(&stat("Z"))), (Some(555), None));
    }
}
