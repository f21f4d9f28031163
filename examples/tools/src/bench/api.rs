//! Benchmarks the API server, either in-process or as a separate process compared with upstream's.

mod client;
mod crds;
mod in_process;
mod lists;
pub(crate) mod named_clusters;
mod objects;
mod programs;
mod protobuf;
mod protobuf_lists;
mod starts;
mod store_latency;
mod tenant;
pub(crate) mod test_clusters;
mod watches;

use std::path::{Path, PathBuf};

use crate::Failure;
use crate::store::compare::{self, MeasurementComparison, Workload};
use crate::store::machine;
use crate::watchdog::guard;

use self::programs::ApiServerBinary;

pub(crate) use in_process::run;

/// The options for benchmarking API servers that run as separate processes.
#[derive(clap::Args)]
pub(crate) struct ApiBenchOptions {
    /// Run only this workload (objects, list, watch, step, delay, start, protobuf, protobuf-list, crds or
    /// tenant). Applies with --peer-bin or --store.
    #[arg(long, value_name = "NAME")]
    workload: Option<String>,
    /// The store binary for our API server, which then runs as a separate process: `kube-store` or `etcd`
    /// [default: the etcd in --peer-bin].
    #[arg(long, value_name = "PROGRAM")]
    store: Option<PathBuf>,
    /// The number of sample pairs (one run per server), after one uncounted warm-up pair. Applies with
    /// --peer-bin or --store.
    #[arg(long, default_value_t = 4, value_name = "N")]
    pairs: usize,
}

impl ApiBenchOptions {
    /// Whether `--store` is set, so that our API server runs as a separate process even without an upstream
    /// one to compare with.
    pub(crate) fn has_store(&self) -> bool {
        self.store.is_some()
    }
}

/// Benchmarks the `kube-apiserver` next to this binary against the one in `peer_bin`. Each uses the `etcd`
/// from `peer_bin` with an empty data directory.
///
/// API servers are pinned to CPU 0, and their stores and the load generator to CPU 1.
///
/// # Errors
/// Fails if a server cannot start or rejects a request.
pub(crate) async fn compare_with_upstream(
    peer_bin: Option<&Path>,
    options: ApiBenchOptions,
) -> Result<Vec<MeasurementComparison>, Failure> {
    let store = options.store.clone().or_else(|| Some(peer_bin?.join("etcd"))).ok_or("there is no store")?;
    let ours = ApiServerBinary::ours(std::env::current_exe()?.with_file_name(programs::NAME), store);
    let upstream = peer_bin.map(|dir| ApiServerBinary::upstream(dir.join(programs::NAME), dir.join("etcd")));
    let programs: Vec<_> = [ours].into_iter().chain(upstream).collect();
    let load = std::thread::Builder::new().name("load".into()).spawn(move || {
        machine::pin(machine::LOAD_CPU)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(guard(run_all(&programs, &options)))
    })?;
    tokio::task::spawn_blocking(move || load.join().map_err(|_| "the load panicked")?).await?
}

async fn run_all(
    programs: &[ApiServerBinary],
    options: &ApiBenchOptions,
) -> Result<Vec<MeasurementComparison>, Failure> {
    let mut results = Vec::new();
    run_if_selected(&mut results, "objects", objects::PodCrudWorkload, programs, options).await?;
    run_if_selected(&mut results, "list", lists::ListWorkload, programs, options).await?;
    run_if_selected(
        &mut results,
        "watch",
        watches::WatchWorkload { watchers: 5_000, writes: 100, max_lag: 100 },
        programs,
        options,
    )
    .await?;
    run_if_selected(
        &mut results,
        "step",
        watches::WatchWorkload { watchers: 5_000, writes: 20, max_lag: 0 },
        programs,
        options,
    )
    .await?;
    run_if_selected(
        &mut results,
        "delay",
        watches::WatchWorkload { watchers: 16, writes: 500, max_lag: 0 },
        programs,
        options,
    )
    .await?;
    run_if_selected(&mut results, "delay", store_latency::StoreLatencyWorkload, programs, options).await?;
    run_if_selected(&mut results, "start", starts::StartupWorkload, programs, options).await?;
    run_if_selected(&mut results, "protobuf", protobuf::ProtobufWorkload, programs, options).await?;
    run_if_selected(&mut results, "protobuf-list", protobuf_lists::ProtobufListWorkload, programs, options)
        .await?;
    run_if_selected(&mut results, "crds", crds::CrdWorkload, programs, options).await?;
    run_if_selected(&mut results, "tenant", tenant::TenantWorkload, programs, options).await?;
    if results.is_empty() { Err("there is no workload of that name".into()) } else { Ok(results) }
}

async fn run_if_selected(
    results: &mut Vec<MeasurementComparison>,
    name: &str,
    workload: impl Workload<ApiServerBinary>,
    programs: &[ApiServerBinary],
    options: &ApiBenchOptions,
) -> Result<(), Failure> {
    if options.workload.as_deref().is_none_or(|selected| selected == name) {
        results.extend(compare::run(&workload, programs, options.pairs).await?);
    }
    Ok(())
}
