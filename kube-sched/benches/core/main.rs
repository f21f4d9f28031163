//! Benchmarks the scheduling core on the workloads of upstream's `scheduler_perf`. Prints one line per
//! metric, with the median of several runs.
//!
//! `cargo bench -p kube-sched` runs all benchmarks; `cargo bench -p kube-sched -- affinity` runs those whose
//! name contains `affinity`.

#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::cast_precision_loss, reason = "figures need no more than 52 bits")]

mod alloc;

use std::alloc::System as Inner;
use std::hint::black_box;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube_sched::framework::Profile;
use kube_sched::internal::{BenchWorkload, Replay, ReplayStats, SHAPES};
use kube_sched::{EquivalenceCache, Error, NodeInfo, PodInfo, Snapshot};
use serde_json::{from_value, json};
use tokio::time::Instant;

/// The number of runs per workload; the first is a warm-up and is discarded.
const RUNS: usize = 4;

/// The measurements of one benchmark run.
struct BenchRunMeasurements {
    seconds: f64,
    replayed: ReplayStats,
    allocations: u64,
}

fn main() -> Result<(), Error> {
    let filters: Vec<_> = std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    let is_selected =
        |name: &str| filters.is_empty() || filters.iter().any(|arg| name.contains(arg.as_str()));
    for shape in SHAPES.iter().filter(|shape| is_selected(shape.name)) {
        let replay = Replay::new(shape)?;
        let mut runs: Vec<_> = (0..RUNS).map(|_| run(&replay)).skip(1).collect();
        runs.sort_by(|a, b| a.seconds.total_cmp(&b.seconds));
        report(shape, &replay, &runs[runs.len() / 2]);
    }
    if is_selected("fork") {
        bench_fork()?;
    }
    if is_selected("memory") {
        bench_memory()?;
    }
    if is_selected("million") {
        bench_million_nodes()?;
    }
    Ok(())
}

fn report(shape: &BenchWorkload, replay: &Replay, measurements: &BenchRunMeasurements) {
    let pods = replay.pods().len() as f64;
    assert_eq!(measurements.replayed.placed, replay.pods().len(), "{}: some pods found no place", shape.name);
    println!("core/{} {:.0} pods/s", shape.name, pods / measurements.seconds);
    if shape.name == "basic" {
        println!(
            "core/ns-per-pair {:.1} ns",
            measurements.seconds * 1e9 / measurements.replayed.pairs as f64
        );
        println!("core/allocs-per-pod {:.1}", measurements.allocations as f64 / pods);
    }
}

fn run(replay: &Replay) -> BenchRunMeasurements {
    let profile = Profile::default();
    let before = alloc::count();
    let started = Instant::now();
    let replayed = replay.run(&profile, 1);
    BenchRunMeasurements {
        seconds: started.elapsed().as_secs_f64(),
        replayed,
        allocations: alloc::count() - before,
    }
}

fn basic_replay() -> Result<Replay, Error> {
    Replay::new(&SHAPES[0])
}

fn bench_fork() -> Result<(), Error> {
    const FORKS: u32 = 10_000;
    let replay = basic_replay()?;
    let pod = &replay.pods()[0];
    let node = "node-77".into();
    let started = Instant::now();
    for _ in 0..FORKS {
        replay.cluster().fork().assume(pod, &node);
    }
    println!("core/fork-and-place {:.0} ns", started.elapsed().as_nanos() as f64 / f64::from(FORKS));
    Ok(())
}

/// Measures a snapshot's memory usage per node and per scheduled pod, both for identical pods and for pods
/// with unique labels.
fn bench_memory() -> Result<(), Error> {
    let shape = &SHAPES[0];
    let nodes = shape.nodes()?;
    let before = alloc::bytes();
    let snapshot = Snapshot::from_objects(&nodes, &[])?;
    let with_nodes = alloc::bytes();
    println!("core/bytes-per-node {:.0}", (with_nodes - before) as f64 / nodes.len() as f64);
    drop(snapshot);
    let mut pods = shape.measured()?;
    for (number, pod) in pods.iter_mut().enumerate() {
        pod.spec.get_or_insert_default().node_name = Some(format!("node-{}", number % nodes.len()));
    }
    let per_identical_pod = bytes_per_pod(&pods, with_nodes - before, &nodes)?;
    println!("core/bytes-per-pod {per_identical_pod:.0}");
    for (number, pod) in pods.iter_mut().enumerate() {
        pod.metadata.labels.get_or_insert_default().insert("number".to_owned(), number.to_string());
    }
    println!("core/bytes-per-pod-alone {:.0}", bytes_per_pod(&pods, with_nodes - before, &nodes)?);
    Ok(())
}

fn bytes_per_pod(pods: &[Pod], node_bytes: usize, nodes: &[Node]) -> Result<f64, Error> {
    let before = alloc::bytes();
    let snapshot = Snapshot::from_objects(nodes, pods)?;
    let pod_bytes = alloc::bytes() - before - node_bytes;
    black_box(snapshot);
    Ok(pod_bytes as f64 / pods.len() as f64)
}

/// Schedules 1,000 pods onto a million nodes that run one pod each, sampling 5% of the nodes as upstream does.
fn bench_million_nodes() -> Result<(), Error> {
    const NODES: usize = 1_000_000;
    const PODS: usize = 1_000;
    let parse = |name: String| {
        PodInfo::parse(
            from_value::<Pod>(json!({"metadata": {"name": name}, "spec": {"containers": [
            {"name": "c", "resources": {"requests": {"cpu": "100m", "memory": "500Mi"}}}]}}))
            .map_err(|error| Error::Decode(Box::new(error)))?,
        )
    };
    let template = parse("template".to_owned())?;
    let mut snapshot = Snapshot::new();
    let allocatable = SHAPES[0].nodes()?[0].clone();
    let allocatable = NodeInfo::parse(&allocatable)?.allocatable;
    for number in 0..NODES {
        let name: Arc<str> = format!("node-{number}").into();
        let labels = [("kubernetes.io/hostname".to_owned(), name.to_string())].into();
        let node = NodeInfo {
            name: Arc::clone(&name),
            labels,
            allocatable: allocatable.clone(),
            ..NodeInfo::default()
        };
        snapshot.upsert_node(Arc::new(node));
        snapshot.assume(&PodInfo { key: format!("default/{number}").into(), ..template.clone() }, &name);
    }
    let profile = Profile::default();
    let mut rng = fastrand::Rng::with_seed(1);
    let mut reuse = EquivalenceCache::default();
    let started = Instant::now();
    let mut pairs = 0;
    for number in 0..PODS {
        let pod = parse(format!("pod-{number}"))?;
        let decision = reuse.schedule(&snapshot, &pod, &profile, &mut rng);
        pairs += decision.feasible.len();
        let node = decision.node().cloned().expect("every node has room");
        snapshot.assume(&pod, &node);
    }
    let seconds = started.elapsed().as_secs_f64();
    println!("core/million-nodes {:.0} pods/s", PODS as f64 / seconds);
    println!("core/million-nodes-ns-per-pair {:.1} ns", seconds * 1e9 / pairs as f64);
    black_box(snapshot);
    Ok(())
}
