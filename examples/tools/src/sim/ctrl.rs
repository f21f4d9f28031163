//! Runs the controller tests' simulation of a day of cluster activity, at a configurable size.

// This module is shared with the controller tests through a symlink, which `cargo package` follows.
mod day;

use std::ops::Range;

use jiff::Timestamp;
use kube_cluster::Failure;

/// The duration and object counts of the controller simulation.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct SimulationSizeFlags {
    /// The number of simulated hours. The last hour has no changes or faults.
    #[arg(long, default_value_t = 24, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=24))]
    hours: u32,
    /// The number of Deployments, each with one to three pods.
    #[arg(long, default_value_t = 200, value_name = "N")]
    deployments: usize,
    /// The number of StatefulSets, each with one or two pods.
    #[arg(long, default_value_t = 50, value_name = "N")]
    stateful_sets: usize,
    /// The number of CronJobs, each scheduled every six hours.
    #[arg(long, default_value_t = 100, value_name = "N")]
    cron_jobs: usize,
    /// The number of nodes. One at a time may stop sending heartbeats or be drained.
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u16).range(2..))]
    nodes: u16,
}

/// Simulates one day per seed, and returns whether all runs passed.
pub(crate) fn run(seeds: Range<u64>, size: &SimulationSizeFlags) -> Result<bool, Failure> {
    let SimulationSizeFlags { hours, deployments, stateful_sets, cron_jobs, nodes } = *size;
    let size = day::SimulationSize { hours, deployments, stateful_sets, cron_jobs, nodes };
    let mut passed = true;
    for seed in seeds {
        let start = Timestamp::now();
        match day::simulate_day(seed, &size) {
            Ok(report) => print!("{report}"),
            Err(failure) => {
                passed = false;
                println!("{failure}");
            }
        }
        println!("seed {seed}: {:.1} s", Timestamp::now().duration_since(start).as_secs_f64());
    }
    Ok(passed)
}
