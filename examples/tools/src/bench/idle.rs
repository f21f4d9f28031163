//! Measures what a one-machine cluster without pods costs while nothing happens.

mod usage;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use kube_cluster::cli::client;
use tokio::time::{Instant, sleep};

use crate::cluster::process::{self, ClusterProcess};
use crate::measurement::{Measurement, pair};
use crate::node::{BenchEnvironment, start_upstream_node, upstream_control_plane, wait_until_schedulable};
use crate::{Failure, progress};
use usage::{Counter, Counters, Pss};

/// The options of the idle benchmark.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct IdleBenchOptions {
    /// Seconds between the node becoming Ready and the measurement.
    #[arg(long, default_value_t = 15)]
    settle: u64,
    /// Seconds over which each side is measured.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

/// Runs the benchmark, in the process that [`crate::node::run_in_namespaces`] has started.
///
/// # Errors
/// Fails if a side does not start.
pub(crate) async fn run(peer: Option<&Path>, options: IdleBenchOptions) -> Result<Vec<Measurement>, Failure> {
    let machine = BenchEnvironment::current().ok_or("not in the benchmark's namespaces")?;
    let ours = measure_ours(&machine, options).await?;

    match peer {
        Some(bin_dir) => Ok(pair(ours, &measure_upstream(bin_dir, &machine, options).await?)),
        None => Ok(ours),
    }
}

async fn measure_ours(
    machine: &BenchEnvironment,
    options: IdleBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    progress::step("ours: starting");
    let dir = machine.dir.join("ours");
    std::fs::create_dir(&dir)?;

    let mut cluster = ClusterProcess::start_with(&dir, &["--no-demo"])?;
    cluster.wait_for_line("Ctrl-C").await?;
    let figures = measure("ours", options).await?;

    cluster.stop().await?;
    process::clean(&dir).await?;
    Ok(figures)
}

async fn measure_upstream(
    bin_dir: &Path,
    machine: &BenchEnvironment,
    options: IdleBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    progress::step("stock: starting");
    if !usage::processes()?.is_empty() {
        return Err("a process of `cluster` is left, and would count as upstream's".into());
    }

    let dir = machine.dir.join("stock");
    let data = dir.join("data");
    let _control_plane = upstream_control_plane(bin_dir, &dir).await?;
    let _node = start_upstream_node(bin_dir, &dir, machine).await?;
    wait_until_schedulable(&client::from_kubeconfig(&data.join("admin.kubeconfig")).await?).await?;

    measure("stock", options).await
}

async fn measure(side: &str, options: IdleBenchOptions) -> Result<Vec<Measurement>, Failure> {
    progress::step(format!("{side}: settling for {} s", options.settle));
    sleep(Duration::from_secs(options.settle)).await;

    progress::step(format!("{side}: idling for {} s", options.seconds));
    let started = Instant::now();
    let before = Counters::read()?;

    // A thread takes its counters along when it exits, so they are read often.
    let mut after = before.clone();
    for _ in 0..options.seconds {
        sleep(Duration::from_secs(1)).await;
        after.update(Counters::read()?);
    }

    let seconds = started.elapsed().as_secs_f64();
    let rate = |counter| after.increase_since(&before, counter) as f64 / seconds;
    let memory = Pss::read()?;

    Ok(vec![
        Measurement::new("idle-millicores", rate(Counter::CpuMillis)),
        Measurement::new("idle-wake-ups", rate(Counter::WakeUps)),
        Measurement::new("idle-preemptions", rate(Counter::Preemptions)),
        Measurement::new("idle-written-bytes", rate(Counter::WrittenBytes)),
        Measurement::new("idle-pss-mib", memory.total),
        Measurement::new("idle-pss-anonymous-mib", memory.anonymous),
    ])
}
