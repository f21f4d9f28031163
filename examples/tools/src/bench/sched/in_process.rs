//! Benchmarks our scheduler in the same process as our API server.

use kube_sched::internal::BenchWorkload;
use kube_sched::{Config, Scheduler};
use tokio_util::sync::CancellationToken;

use super::harness::{SCHEDULING_TIMEOUT, SchedulerHarness};
use crate::memory::MemoryUsage;
use crate::{Failure, Measurement, progress};

/// Runs a workload and measures pods per second from the first creation to the last binding. For `basic`,
/// also measures memory growth per node and per pod across the store, watch caches and scheduler.
pub(super) async fn run(shape: &BenchWorkload) -> Result<Vec<Measurement>, Failure> {
    progress::step(format!("{}: bindings", shape.name));
    let harness = SchedulerHarness::new(shape).await?;
    let scheduler = Scheduler::new(harness.client.clone(), Config::default())?;
    let mut ready = scheduler.ready();
    let shutdown = CancellationToken::new();
    let running = tokio::spawn(scheduler.run(shutdown.clone()));
    ready.wait_for(|ready| *ready).await?;

    let empty = rss_kib()?;
    harness.create_nodes().await?;
    let with_nodes = rss_kib()?;
    let pods = shape.initial()?.len() + shape.measured()?.len();
    harness.create_initial_pods().await?;
    let mut bound = harness.wait_for_scheduler().await?;
    let outcome = harness.measure(&mut bound, SCHEDULING_TIMEOUT).await?;
    let with_pods = rss_kib()?;
    shutdown.cancel();
    running.await?;
    harness.check(&outcome).await?;
    let mut figures = vec![Measurement::rate(format!("bound/{}", shape.name), outcome.per_second())];
    if shape.name == "basic" {
        figures.push(Measurement::new("bound/KiB-per-node", (with_nodes - empty) / shape.nodes as f64));
        figures.push(Measurement::new("bound/KiB-per-pod", (with_pods - with_nodes) / pods as f64));
    }
    Ok(figures)
}

/// Returns this process's RSS in KiB.
fn rss_kib() -> Result<f64, Failure> {
    Ok(MemoryUsage::for_pid(std::process::id())?.rss * 1024.0)
}
