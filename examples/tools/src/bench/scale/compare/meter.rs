//! A `cluster`, and the counts of the work that a request causes in all its components.

use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::callgrind::Callgrind;
use crate::scale::client::SimulatedClient;
use crate::scale::control_plane::{CONTROL_PLANE_ONLY, ControlPlaneProcesses};
use crate::store::machine;
use crate::{Failure, Measurement, progress};

/// How often each request is sent.
pub(super) const SAMPLES: usize = 16;
/// The grace period lets the benchmark's node do without heartbeats.
const FLAGS: [&str; 3] = [
    CONTROL_PLANE_ONLY,
    "--backup-interval=0s",
    "--kube-controller-manager-arg=node-monitor-grace-period=24h",
];
/// The cluster is idle if no thread is busy in this many consecutive polls.
const IDLE_POLLS: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Longer than the ReplicaSet controller postpones a status update.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// The resources that a pod's life writes. Others, such as Leases, change with time.
const RESOURCES: [&str; 6] = ["pods", "events", "deployments", "replicasets", "endpoints", "endpointslices"];

pub(super) struct Meter {
    pub(super) admin: Rc<SimulatedClient>,
    pub(super) cluster: ControlPlaneProcesses,
    /// With callgrind the meter counts only instructions, and without it only store writes and watch bytes.
    callgrind: Option<Callgrind>,
    title: String,
}

impl Meter {
    pub(super) async fn start(program: &Path, callgrind: Option<Callgrind>) -> Result<Self, Failure> {
        let (command, title) = match &callgrind {
            Some(callgrind) => (callgrind.command(program), format!("{} under valgrind", program.display())),
            None => (Command::new(program), program.display().to_string()),
        };
        progress::step(format!("{title}: start"));

        // On one CPU each runtime has one worker, so the order of tasks varies less between runs and machines.
        machine::pin(machine::SERVER_CPU)?;
        let cluster = ControlPlaneProcesses::cluster(command, &FLAGS).await?;
        machine::pin(machine::LOAD_CPU)?;

        let admin = cluster.wait_until_serving().await?;
        Ok(Self { admin, cluster, callgrind, title })
    }

    pub(super) async fn start_counting(&self) -> Result<(), Failure> {
        self.wait_until_idle().await?;
        let Some(callgrind) = &self.callgrind else { return Ok(()) };
        callgrind.start_counting(self.cluster.pid()?).await
    }

    /// Returns the counts per sample of `work`, which returns its instructions.
    pub(super) async fn measure(
        &self,
        name: &str,
        work: impl Future<Output = Result<u64, Failure>>,
    ) -> Result<Vec<Measurement>, Failure> {
        progress::step(format!("{}: {name}", self.title));
        if self.callgrind.is_some() {
            return Ok(vec![Measurement::new(format!("{name}-instructions"), work.await? as f64)]);
        }

        let before = self.settled_counters().await?;
        work.await?;
        let after = self.settled_counters().await?;

        let store_writes = (after.store_writes - before.store_writes) / SAMPLES as f64;
        let watch_bytes = (after.watch_bytes - before.watch_bytes) / SAMPLES as f64;
        Ok(vec![
            Measurement::new(format!("{name}-store-writes"), store_writes),
            Measurement::new(format!("{name}-watch-bytes"), watch_bytes),
        ])
    }

    /// Sends a request for each sample's number, and counts the instructions until the cluster is idle again.
    /// Returns the second lowest count: periodic tasks and first uses add to many samples, and one may be cheaper
    /// than the rest.
    pub(super) async fn sample<T>(
        &self,
        mut request: impl AsyncFnMut(usize) -> Result<T, Failure>,
    ) -> Result<u64, Failure> {
        let mut samples = [0; SAMPLES];
        let mut before = self.instructions().await?;
        for (number, sample) in samples.iter_mut().enumerate() {
            request(number).await?;

            let after = self.instructions().await?;
            *sample = after.checked_sub(before).ok_or("callgrind's count has fallen")?;
            before = after;
        }

        samples.sort_unstable();
        Ok(samples[1])
    }

    async fn instructions(&self) -> Result<u64, Failure> {
        self.wait_until_idle().await?;
        let Some(callgrind) = &self.callgrind else { return Ok(0) };
        callgrind.instructions(self.cluster.pid()?).await
    }

    /// Waits for writes that a controller has postponed, so that they count for the request that caused them.
    async fn settled_counters(&self) -> Result<Counters, Failure> {
        let mut previous = self.counters().await?;
        loop {
            sleep(SETTLE_TIME).await;

            let current = self.counters().await?;
            if current == previous {
                return Ok(current);
            }
            previous = current;
        }
    }

    async fn counters(&self) -> Result<Counters, Failure> {
        self.wait_until_idle().await?;
        Counters::parse(std::str::from_utf8(&self.admin.get("/metrics").await?)?)
    }

    async fn wait_until_idle(&self) -> Result<(), Failure> {
        let mut idle_polls = 0;
        while idle_polls < IDLE_POLLS {
            sleep(POLL_INTERVAL).await;
            idle_polls = if is_busy(self.cluster.pid()?)? { 0 } else { idle_polls + 1 };
        }
        Ok(())
    }
}

/// Whether a thread runs, or waits for a CPU or the disk.
fn is_busy(pid: u32) -> Result<bool, Failure> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let mut stats = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    Ok(stats.any(|stat| stat.rsplit_once(") ").is_some_and(|(_, state)| state.starts_with(['R', 'D']))))
}

#[derive(Debug, PartialEq)]
struct Counters {
    store_writes: f64,
    watch_bytes: f64,
}

impl Counters {
    fn parse(metrics: &str) -> Result<Self, Failure> {
        let is_read = |line: &&str| line.contains("operation=\"get\"") || line.contains("operation=\"list\"");
        Ok(Self {
            store_writes: sum(metrics.lines().filter(|line| !is_read(line)), "etcd_requests_total")?,
            watch_bytes: sum(metrics.lines(), "apiserver_watch_events_sizes_sum")?,
        })
    }
}

/// Sums a metric's series for `RESOURCES`. A missing metric is an error, or it would pass as an improvement.
fn sum<'a>(lines: impl Iterator<Item = &'a str>, metric: &str) -> Result<f64, Failure> {
    let series = lines.filter_map(|line| line.strip_prefix(metric)?.rsplit_once(' '));
    let counted = series.filter(|(labels, _)| labels.split(['"', '/']).any(|word| RESOURCES.contains(&word)));

    let values = counted.filter_map(|(_, value)| value.parse::<f64>().ok());
    values.reduce(|sum, value| sum + value).ok_or_else(|| format!("/metrics has no {metric}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_exclude_reads_and_leases() {
        let metrics = r#"
etcd_requests_total{operation="create",type="core/pods"} 1
etcd_requests_total{operation="update",type="apps/deployments"} 2
etcd_requests_total{operation="get",type="core/pods"} 4
etcd_requests_total{operation="update",type="coordination.k8s.io/leases"} 8
apiserver_watch_events_sizes_sum{group="",version="v1",resource="pods"} 3000.0
apiserver_watch_events_sizes_sum{group="",version="v1",resource="nodes"} 500.0"#;

        assert_eq!(Counters::parse(metrics).unwrap(), Counters { store_writes: 3.0, watch_bytes: 3000.0 });
        assert!(Counters::parse("").is_err());
    }
}
