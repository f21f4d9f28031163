use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Instant, timeout};

use crate::Failure;

/// The timeout for starting or stopping the cluster.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The time from process start to each startup milestone.
#[derive(Debug)]
pub(super) struct StartupTimes {
    pub(super) first_line: Duration,
    pub(super) node_ready: Duration,
    /// Only the first start queries the demo.
    pub(super) first_response: Option<Duration>,
}

/// A running `cluster` process, which is killed on drop.
pub(crate) struct ClusterProcess {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    started: Instant,
    is_first_start: bool,
}

fn program() -> Result<PathBuf, Failure> {
    Ok(std::env::current_exe()?.with_file_name("cluster"))
}

impl ClusterProcess {
    /// Starts `cluster` in the calling thread's network namespace, with `dir` as its data directory.
    pub(super) fn start(dir: &Path) -> Result<Self, Failure> {
        Self::start_with(dir, &[])
    }

    pub(crate) fn start_with(dir: &Path, flags: &[&str]) -> Result<Self, Failure> {
        let is_first_start = dir.read_dir()?.next().is_none();
        let program = program()?;
        let started = Instant::now();
        let mut command = Command::new(&program);
        // Disables disk eviction and image GC, so that the benchmark also runs on a nearly full disk.
        command.args(["--eviction-hard", "memory.available<100Mi", "--image-gc-high-threshold", "100"]);
        command.args(flags).arg("--data-dir").arg(dir).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| format!("{}: {error}", program.display()))?;
        let stdout = child.stdout.take().ok_or("the cluster has no output")?;
        Ok(Self { child, lines: BufReader::new(stdout).lines(), started, is_first_start })
    }

    pub(super) fn pid(&self) -> Result<u32, Failure> {
        self.child.id().ok_or_else(|| "the cluster has ended".into())
    }

    /// Waits until startup is complete.
    pub(super) async fn wait_until_serving(&mut self) -> Result<StartupTimes, Failure> {
        let first_line = self.wait_for_line("").await?;
        let node_ready = self.wait_for_line("is Ready").await?;
        let first_response =
            if self.is_first_start { Some(self.wait_for_line("first answer").await?) } else { None };
        self.wait_for_line("Ctrl-C").await?;
        Ok(StartupTimes { first_line, node_ready, first_response })
    }

    /// Waits for an output line containing `text`, and returns the time since the start.
    pub(crate) async fn wait_for_line(&mut self, text: &str) -> Result<Duration, Failure> {
        let missing = || format!("the cluster does not print {text:?}");
        let seen = async {
            while let Some(line) = self.lines.next_line().await? {
                if line.contains(text) {
                    return Ok(());
                }
            }
            Err(Failure::from(missing()))
        };
        timeout(TIMEOUT, seen).await.map_err(|_| missing())??;
        Ok(self.started.elapsed())
    }

    /// Stops the cluster with SIGINT. Its containers keep running.
    pub(crate) async fn stop(mut self) -> Result<(), Failure> {
        let pid = i32::try_from(self.pid()?).ok().and_then(Pid::from_raw).ok_or("a strange process id")?;
        kill_process(pid, Signal::INT)?;
        timeout(TIMEOUT, self.child.wait()).await.map_err(|_| "the cluster does not end")??;
        Ok(())
    }
}

/// Stops and removes everything that the cluster in `dir` left running.
pub(crate) async fn clean(dir: &Path) -> Result<(), Failure> {
    let done = Command::new(program()?).arg("--clean").arg("--data-dir").arg(dir).status().await?;
    if done.success() { Ok(()) } else { Err("cluster --clean failed".into()) }
}
