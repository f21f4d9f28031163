//! Counts fsyncs with `perf`, to check that both servers persist the writes that they acknowledge.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::compare::{OptimizationGoal, Workload};
use super::programs::{StoreBinary, StoreCluster};
use super::txns::WriteFixture;
use crate::Failure;

const TXNS: usize = 15_000;
/// The time that `perf` needs to attach to a process.
const PERF_ATTACH_DELAY: Duration = Duration::from_millis(700);
/// The `perf` events for file syncs. The ext4 event also covers synchronous writes, such as with `O_DSYNC`.
const SYNC_EVENTS: &str = "syscalls:sys_enter_fdatasync,syscalls:sys_enter_fsync,ext4:ext4_sync_file_enter";
/// Measures fsyncs per 1,000 acknowledged transactions.
pub(super) struct FsyncWorkload;

impl Workload for FsyncWorkload {
    type Ready = WriteFixture;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        vec![("syncs-per-1000-acks".into(), OptimizationGoal::Minimize)]
    }

    fn pairs(&self, requested: usize) -> usize {
        requested.min(3)
    }

    async fn prepare(&self, program: &StoreBinary) -> Result<WriteFixture, Failure> {
        WriteFixture::start(program, 1).await
    }

    async fn sample(&self, ready: &mut WriteFixture) -> Result<Vec<f64>, Failure> {
        let counting = start_perf(&ready.server)?;
        tokio::time::sleep(PERF_ATTACH_DELAY).await;
        ready.txns(TXNS).await?;
        Ok(vec![stop_perf(counting)?.map_or(f64::NAN, |count| count * 1e3 / TXNS as f64)])
    }
}

/// Starts counting a server's syncs. Returns `None` if `perf` is not installed.
fn start_perf(server: &StoreCluster) -> Result<Option<Child>, Failure> {
    let pid = server.pids().first().ok_or("no member")?.to_string();
    let mut perf = Command::new("perf");
    perf.args(["stat", "-x", ",", "-e", SYNC_EVENTS, "-p", &pid]);
    match perf.stdout(Stdio::null()).stderr(Stdio::piped()).spawn() {
        Ok(child) => Ok(Some(child)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Stops `perf` and returns the ext4 sync count if there is one, otherwise the system call count.
fn stop_perf(counting: Option<Child>) -> Result<Option<f64>, Failure> {
    let Some(perf) = counting else { return Ok(None) };
    let pid = rustix::process::Pid::from_child(&perf);
    rustix::process::kill_process(pid, rustix::process::Signal::INT)?;
    let output = String::from_utf8(perf.wait_with_output()?.stderr)?;
    let counts = output.lines().filter_map(|line| {
        let mut fields = line.split(',');
        Some((fields.next()?.parse::<f64>().ok()?, fields.nth(1)?.starts_with("ext4:")))
    });
    let (files, calls): (Vec<_>, Vec<_>) = counts.partition(|(_, is_file)| *is_file);
    let sum = |counts: Vec<(f64, bool)>| counts.iter().map(|(count, _)| count).sum::<f64>();
    let files = sum(files);
    let calls = sum(calls);
    Ok(Some(if files > 0.0 { files } else { calls }))
}
