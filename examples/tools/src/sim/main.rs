//! Deterministic simulations: the same seed reproduces the same run.
#![expect(clippy::print_stdout, reason = "a command-line tool")]

mod ctrl;
mod runs;
mod sched;

use std::ops::Range;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use kube_cluster::Failure;
use kube_store::internal::simulation::Settings;

/// Runs deterministic simulations and reports the seeds that fail.
#[derive(Parser)]
#[command(version)]
struct SimulationFlags {
    #[command(subcommand)]
    what: SimulationSubcommand,
}

#[derive(Subcommand)]
enum SimulationSubcommand {
    /// Simulate a store with writing clients and compaction, and check that a watcher can reconstruct the
    /// state from its events.
    Store {
        /// The seeds, as FIRST..END.
        #[arg(long, default_value = "0..100", value_parser = seeds, value_name = "RANGE")]
        seeds: Range<u64>,
        /// The number of steps per run.
        #[arg(long, default_value_t = 500, value_name = "N")]
        steps: usize,
        /// Simulate a Raft cluster under injected faults instead of a standalone store.
        #[arg(long)]
        replicated: bool,
        /// The initial number of Raft members.
        #[arg(long, default_value_t = 3, value_name = "N", requires = "replicated")]
        members: u64,
        /// Enable lease reads, which the leader serves without contacting a quorum.
        #[arg(long, requires = "replicated")]
        lease_reads: bool,
        /// Frequently crash members while they install a snapshot.
        #[arg(long, requires = "replicated")]
        interrupt_snapshots: bool,
    },
    /// Simulate days of cluster activity (rollouts, unresponsive nodes, drains and CronJobs), then check that
    /// no object is missing and that the controllers have stopped writing.
    Ctrl {
        /// The seeds, as FIRST..END.
        #[arg(long, default_value = "0..1", value_parser = seeds, value_name = "RANGE")]
        seeds: Range<u64>,
        #[command(flatten)]
        size: ctrl::SimulationSizeFlags,
    },
    /// Compare each decision of our kube-scheduler with upstream's, on small random clusters.
    SchedPeer(sched::SchedulerComparisonFlags),
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("expected FIRST..END")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    Ok(number(first)?..number(end)?)
}

fn main() -> ExitCode {
    let passed = match SimulationFlags::parse().what {
        SimulationSubcommand::Store {
            seeds,
            steps,
            replicated,
            members,
            lease_reads,
            interrupt_snapshots,
        } => {
            let settings = Settings { members, lease_reads, interrupt_snapshots, ..Settings::default() };
            run_seeds(seeds, |seed| {
                if replicated { runs::replicated(seed, &settings) } else { runs::store(seed, steps) }
            })
        }
        SimulationSubcommand::Ctrl { seeds, size } => or_fail(ctrl::run(seeds, &size)),
        SimulationSubcommand::SchedPeer(flags) => or_fail(sched::run(&flags)),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the error and returns false if a simulation could not be run.
fn or_fail(passed: Result<bool, Failure>) -> bool {
    passed.unwrap_or_else(|error| {
        println!("{error}");
        false
    })
}

/// Runs each seed, prints those that fail, and returns whether all passed.
fn run_seeds(seeds: Range<u64>, run: impl Fn(u64) -> Result<(), Failure>) -> bool {
    let count = seeds.end.saturating_sub(seeds.start);
    let mut failed = 0;
    for seed in seeds {
        if let Err(violation) = run(seed) {
            failed += 1;
            println!("seed {seed}: {violation}");
        }
    }
    println!("{count} runs, {failed} failed");
    failed == 0
}
