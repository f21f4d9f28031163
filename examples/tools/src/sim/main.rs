//! Deterministic simulations: the same seed reproduces the same run.
#![expect(clippy::print_stdout, reason = "a command-line tool")]

mod ctrl;
mod runs;
mod sched;

use std::ops::Range;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use examples::Failure;
use kube_store::testing::simulation::Settings;

/// Runs simulations and says which seeds fail.
#[derive(Parser)]
#[command(version)]
struct Flags {
    #[command(subcommand)]
    what: Simulation,
}

#[derive(Subcommand)]
enum Simulation {
    /// Clients that write, a store that compacts, a watcher that must be able to tell the state from what it sees.
    Store {
        /// The seeds, as FIRST..END.
        #[arg(long, default_value = "0..100", value_parser = seeds, value_name = "RANGE")]
        seeds: Range<u64>,
        /// Steps of each run.
        #[arg(long, default_value_t = 500, value_name = "N")]
        steps: usize,
        /// Simulate a group of members under faults instead of one store.
        #[arg(long)]
        replicated: bool,
        /// Members of the group at the beginning.
        #[arg(long, default_value_t = 3, value_name = "N", requires = "replicated")]
        members: u64,
        /// Leaders of the group answer reads alone for a while.
        #[arg(long, requires = "replicated")]
        lease_reads: bool,
        /// Members of the group often crash while they put a snapshot in place.
        #[arg(long, requires = "replicated")]
        interrupt_snapshots: bool,
    },
    /// Days of a cluster: rollouts, silent nodes, drains and cron jobs; then nothing may be missing and nobody may write any more.
    Ctrl {
        /// The seeds, as FIRST..END.
        #[arg(long, default_value = "0..1", value_parser = seeds, value_name = "RANGE")]
        seeds: Range<u64>,
        #[command(flatten)]
        size: ctrl::Size,
    },
    /// Our kube-scheduler beside a stock one, decision by decision, on small random clusters.
    SchedPeer(sched::Flags),
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("expected FIRST..END")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    Ok(number(first)?..number(end)?)
}

fn main() -> ExitCode {
    let passed = match Flags::parse().what {
        Simulation::Store { seeds, steps, replicated, members, lease_reads, interrupt_snapshots } => {
            let settings = Settings { members, lease_reads, interrupt_snapshots, ..Settings::default() };
            run_seeds(seeds, |seed| {
                if replicated { runs::replicated(seed, &settings) } else { runs::store(seed, steps) }
            })
        }
        Simulation::Ctrl { seeds, size } => or_fail(ctrl::run(seeds, &size)),
        Simulation::SchedPeer(flags) => or_fail(sched::run(&flags)),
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
    let (count, mut failed) = (seeds.end.saturating_sub(seeds.start), 0);
    for seed in seeds {
        if let Err(violation) = run(seed) {
            failed += 1;
            println!("seed {seed}: {violation}");
        }
    }
    println!("{count} runs, {failed} failed");
    failed == 0
}
