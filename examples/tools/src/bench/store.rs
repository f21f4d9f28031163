//! Benchmarks `kube-store` against etcd.

mod client;
pub(crate) mod compare;
pub(crate) mod machine;
mod programs;
mod range;
mod starts;
mod syncs;
mod txns;
mod watches;
pub(crate) mod wire;

use std::path::Path;

use self::compare::{MeasurementComparison, Workload};
use self::programs::StoreBinary;
use crate::Failure;
use crate::watchdog::guard;

/// The options of the store benchmark.
#[derive(clap::Args)]
pub(crate) struct StoreBenchOptions {
    /// Run only the workload that produces this measurement.
    #[arg(long, value_name = "NAME")]
    figure: Option<String>,
    /// The number of sample pairs (one run per server), after one uncounted warm-up pair.
    #[arg(long, default_value_t = 6, value_name = "N")]
    pairs: usize,
    /// Write the results with all samples to this JSON file.
    #[arg(long, value_name = "FILE")]
    json: Option<std::path::PathBuf>,
}

/// Runs every workload, or only the one for `--figure`, against the `kube-store` next to this binary and the
/// `etcd` in `peer_bin`.
///
/// Servers are pinned to CPU 0 and the load generator to CPU 1, with no memory limit. Both servers start with
/// an empty data directory and stay up while samples alternate, with ours first in every other pair. Every
/// response and event is verified.
///
/// # Errors
/// Fails if a server cannot start, stops responding or returns a wrong result.
pub(crate) async fn run(
    peer_bin: Option<&Path>,
    options: StoreBenchOptions,
) -> Result<Vec<MeasurementComparison>, Failure> {
    let mut programs = vec![StoreBinary::ours(std::env::current_exe()?.with_file_name("kube-store"))];
    programs.extend(peer_bin.map(|dir| StoreBinary::etcd(dir.join("etcd"))));
    let load = std::thread::Builder::new().name("load".into()).spawn(move || {
        machine::pin(machine::LOAD_CPU)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(guard(run_all(&programs, &options)))
    })?;
    tokio::task::spawn_blocking(move || load.join().map_err(|_| "the load panicked")?).await?
}

async fn run_all(
    programs: &[StoreBinary],
    options: &StoreBenchOptions,
) -> Result<Vec<MeasurementComparison>, Failure> {
    let before = machine::HostLoadSnapshot::now()?;
    let mut runner = WorkloadRunner { programs, options, results: Vec::new() };
    runner.add(txns::TxnWorkload { name: "txn-300", members: 1 }).await?;
    runner.add(txns::PutWorkload { name: "put-1", clients: 1, count: 3_000 }).await?;
    runner.add(txns::PutWorkload { name: "put-64", clients: 64, count: 16_000 }).await?;
    runner.add(range::PagedRangeWorkload).await?;
    runner.add(watches::WatchWorkload).await?;
    runner.add(txns::TxnWorkload { name: "raft3-txn-300", members: 3 }).await?;
    runner.add(syncs::FsyncWorkload).await?;
    runner.add(starts::EmptyStoreStartupWorkload).await?;
    runner.add(starts::RestartWorkload).await?;
    let results = runner.results;
    if results.is_empty() {
        return Err("there is no figure of that name".into());
    }
    if let Some(file) = &options.json {
        let report = machine::report(&before, programs, &results)?;
        std::fs::write(file, serde_json::to_vec_pretty(&report)?)?;
    }
    Ok(results)
}

/// Runs workloads and collects their results.
struct WorkloadRunner<'a> {
    programs: &'a [StoreBinary],
    options: &'a StoreBenchOptions,
    results: Vec<MeasurementComparison>,
}

impl WorkloadRunner<'_> {
    /// Runs a workload if one of its measurements is selected.
    async fn add<W: Workload>(&mut self, workload: W) -> Result<(), Failure> {
        let names: Vec<_> = workload.measurements().into_iter().map(|(name, _)| name).collect();
        if self.options.figure.as_ref().is_some_and(|selected| !names.contains(selected)) {
            return Ok(());
        }
        self.results.extend(compare::run(&workload, self.programs, self.options.pairs).await?);
        Ok(())
    }
}
