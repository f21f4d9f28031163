//! Counts a process's user-space instructions. Unlike cachegrind's, callgrind's counters can be read while it runs.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::Failure;

pub(super) struct Callgrind {
    dir: TempDir,
}

impl Callgrind {
    pub(super) fn new() -> Result<Self, Failure> {
        Ok(Self { dir: tempfile::tempdir()? })
    }

    /// Returns a command that runs `program`, at first without counting.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("valgrind");
        command.args(["--tool=callgrind", "--quiet", "--instr-atstart=no", "--fair-sched=yes"]);
        command.arg(format!("--callgrind-out-file={}/out", self.dir.path().display()));
        command.arg(self.prefix_flag()).arg(program);
        command
    }

    pub(super) async fn start_counting(&self, pid: u32) -> Result<(), Failure> {
        self.monitor(pid, "instrumentation on").await.map(drop)
    }

    pub(super) async fn instructions(&self, pid: u32) -> Result<u64, Failure> {
        let status = self.monitor(pid, "status internal").await?;
        sum_of_threads(&status).ok_or_else(|| format!("callgrind reports no counts: {status}").into())
    }

    async fn monitor(&self, pid: u32, request: &str) -> Result<String, Failure> {
        let mut command = tokio::process::Command::new("vgdb");
        command.arg(self.prefix_flag()).arg(format!("--pid={pid}")).arg("--max-invoke-ms=10");
        command.args(request.split(' ')).kill_on_drop(true);

        let output = command.output().await.map_err(|error| format!("vgdb: {error}"))?;
        if !output.status.success() {
            return Err(format!("vgdb: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn prefix_flag(&self) -> String {
        format!("--vgdb-prefix={}/vgdb", self.dir.path().display())
    }
}

/// Sums the lines `events-THREAD: COUNT`. Those with `events-THREAD-FRAME` repeat parts of them.
fn sum_of_threads(status: &str) -> Option<u64> {
    let events = status.lines().filter_map(|line| line.strip_prefix("events-")?.split_once(':'));
    let threads = events.filter(|(id, _)| !id.contains('-'));
    threads.filter_map(|(_, count)| count.trim().parse().ok()).reduce(u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callgrind_status_sums_threads_without_frames() {
        let status = "events: Ir\nthreads: 1 12\nevents-1: 100\nevents-1-0: 90\nevents-12: 7\n";
        assert_eq!(sum_of_threads(status), Some(107));
        assert_eq!(sum_of_threads("instrumentation: off\n"), None);
    }
}
