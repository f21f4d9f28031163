//! Benchmarks the scheduler on 5,000 hollow nodes with scheduler_perf's workloads: scheduling decisions
//! alone, and pods bound through our in-process API server by an in-process or separate scheduler.

#[expect(dead_code, reason = "what a snapshot holds is measured by the core's own benchmark")]
mod alloc;
mod bound;
mod harness;
mod in_process;
mod wire;

use std::path::Path;

use kube_cluster::cli::Allocator as Inner;
use kube_sched::framework::Profile;
use kube_sched::internal::{BenchWorkload, Replay, SHAPES};
use tokio::time::Instant;

use super::{Measurement, per_second};
use crate::{Failure, progress};

/// The number of replays per workload. The fastest counts, and the first warms up.
const RUNS: u64 = 3;

/// Measures pods per second for each workload, or for the one named by `only`. Without `peer_bin`, `core/…`
/// measures decisions and `bound/…` measures bindings by an in-process scheduler. With upstream's
/// kube-scheduler in `peer_bin`, `wire/…` compares both as processes over TLS, including CPU time per pod and
/// final memory.
///
/// # Errors
/// Fails if a request fails or a pod is unschedulable.
pub(crate) async fn run(peer_bin: Option<&Path>, only: Option<&str>) -> Result<Vec<Measurement>, Failure> {
    let mut figures = Vec::new();
    for shape in SHAPES.iter().filter(|shape| only.is_none_or(|only| only == shape.name)) {
        match peer_bin {
            Some(dir) => figures.extend(wire::run(shape, dir).await?),
            None => {
                // The in-process benchmark runs first, so that memory freed by other runs does not hide its
                // memory growth.
                figures.extend(in_process::run(shape).await?);
                figures.extend(measure_decisions(shape)?);
            }
        }
    }
    if figures.is_empty() { Err("there is no shape of that name".into()) } else { Ok(figures) }
}

/// Measures scheduling decisions for all pods in sequence, each seeing the earlier placements.
fn measure_decisions(shape: &BenchWorkload) -> Result<Vec<Measurement>, Failure> {
    progress::step(format!("{}: decisions", shape.name));
    let replay = Replay::new(shape)?;
    let profile = Profile::default();
    let pods = replay.pods().len();
    let mut rate = 0.0_f64;
    let mut pairs = 0;
    let mut allocations = 0;
    for seed in 0..RUNS {
        let before = alloc::count();
        let started = Instant::now();
        let replayed = replay.run(&profile, seed);
        rate = rate.max(per_second(pods, started));
        pairs = replayed.pairs;
        allocations = alloc::count() - before;
        if replayed.placed < pods {
            return Err(format!("{}: {} of {pods} pods found a place", shape.name, replayed.placed).into());
        }
    }
    let mut figures = vec![Measurement::rate(format!("core/{}", shape.name), rate)];
    if shape.name == "basic" {
        figures.push(Measurement::new("core/ns-per-pair", 1e9 / rate * pods as f64 / pairs as f64));
        figures.push(Measurement::new("core/allocs-per-pod", allocations as f64 / pods as f64));
    }
    Ok(figures)
}
