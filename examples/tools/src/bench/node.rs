//! Benchmarks our kubelet and embedded runtime against upstream's kubelet with containerd. Each runs as a
//! separate process under our control plane.

mod machine;
mod node_under_test;
mod pods;
mod shell;
pub(crate) mod streams;
mod usage;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};

use super::Measurement;
use crate::measurement::pair;
use crate::{Failure, progress};
use node_under_test::{KubeletImplementation, NodeUnderTest};
use pods::{PodLauncher, PodVolumes};
use usage::{NodeUsage, ResourceCounts};

pub(crate) use machine::{BenchEnvironment, run_in_namespaces};
pub(crate) use node_under_test::{start_upstream_node, upstream_control_plane, wait_until_schedulable};
pub(crate) use usage::cpu_ticks;

/// The delay that lets memory usage settle before it is read.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The timeout for a node to release the resources of deleted pods.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

/// The options of the node benchmark.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct NodeBenchOptions {
    /// The number of pods to start concurrently.
    #[arg(long, default_value_t = 110, value_parser = clap::value_parser!(u8).range(1..=240))]
    pods: u8,
    /// The number of single-pod starts from which the median is taken.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u8).range(1..))]
    samples: u8,
    /// Seconds over which idle CPU time is measured.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    idle: u64,
    /// The number of rounds of creating and deleting pods with volumes before our node is checked for leaks.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
}

/// Runs the benchmark, in the process that [`run_in_namespaces`] has started.
///
/// # Errors
/// Fails if a pod does not start, or if our node leaks resources.
pub(crate) async fn run(peer: Option<&Path>, options: NodeBenchOptions) -> Result<Vec<Measurement>, Failure> {
    let machine = BenchEnvironment::current().ok_or("not in the benchmark's namespaces")?;
    let ours = NodeUnderTest::start(KubeletImplementation::Ours, &machine).await?;
    let mut figures = measure(&ours, options).await?;
    let leaked = count_leaks(&ours, options).await?;
    ours.stop().await?;
    if let Some(dir) = peer {
        let upstream = NodeUnderTest::start(KubeletImplementation::Upstream(dir), &machine).await?;
        let theirs = measure(&upstream, options).await?;
        figures = pair(figures, &theirs);
        upstream.stop().await?;
    }
    figures.extend(
        leaked.iter().map(|(resource, count)| Measurement::new(format!("leaked-{resource}"), *count as f64)),
    );
    if leaked.iter().any(|(_, count)| *count > 0) {
        crate::print(&figures);
        return Err("our node has not released all that its pods had".into());
    }
    Ok(figures)
}

async fn measure(node: &NodeUnderTest, options: NodeBenchOptions) -> Result<Vec<Measurement>, Failure> {
    let pods = PodLauncher::new(node);
    let many = options.pods;
    let side = node.side;

    progress::step(format!("{side}: starting single pods"));
    let one = median_startup(&pods, PodVolumes::Token, options.samples).await?;

    progress::step(format!("{side}: starting single pods with a claim"));
    let claim = median_startup(&pods, PodVolumes::Claim, options.samples).await?;

    progress::step(format!("{side}: starting {many} pods"));
    let all = pods.start(many, PodVolumes::Token).await?;
    sleep(SETTLE_TIME).await;

    let before = NodeUsage::measure(node)?;
    for left in (1..=options.idle).rev().step_by(30) {
        progress::step(format!("{side}: idling for {left} s"));
        sleep(Duration::from_secs(left.min(30))).await;
    }
    let after = NodeUsage::measure(node)?;

    progress::step(format!("{side}: deleting {many} pods"));
    pods.delete().await?;
    Ok(vec![
        Measurement::new("pod-running-ms", millis(one)),
        Measurement::new("pod-with-claim-running-ms", millis(claim)),
        Measurement::new(format!("pods-{many}-running-ms"), millis(all)),
        Measurement::new(format!("pods-{many}-pss-mib"), after.pss),
        Measurement::new(
            format!("pods-{many}-idle-millicores"),
            millis(after.cpu.saturating_sub(before.cpu)) / options.idle as f64,
        ),
    ])
}

/// Returns the median startup time of single pods, after one warm-up pod.
async fn median_startup(
    pods: &PodLauncher<'_>,
    volumes: PodVolumes,
    samples: u8,
) -> Result<Duration, Failure> {
    let mut times = Vec::new();
    for _ in 0..=samples {
        // Upstream's PLEG relists once a second and a deletion finishes just after a relist. A random delay
        // keeps the starts from all hitting the same phase.
        sleep(Duration::from_millis(fastrand::u64(..1000))).await;
        times.push(pods.start(1, volumes).await?);
        pods.delete().await?;
    }
    let times = &mut times[1..];
    times.sort();
    Ok(times[times.len() / 2])
}

/// Creates and deletes pods repeatedly, then returns the leaked count of each resource relative to the node
/// before its first pod.
async fn count_leaks(
    node: &NodeUnderTest,
    options: NodeBenchOptions,
) -> Result<Vec<(&'static str, usize)>, Failure> {
    let pods = PodLauncher::new(node);
    for round in 1..=options.rounds {
        progress::step(format!("leak check: round {round} of {}", options.rounds));
        pods.start(options.pods, PodVolumes::All).await?;
        let held = ResourceCounts::collect(node).await?.excess_over(&node.baseline);
        if let Some((resource, _)) = held.iter().find(|(_, count)| *count < options.pods.into()) {
            return Err(format!("the leak check does not see the {resource} of running pods").into());
        }
        pods.delete().await?;
    }
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let left = ResourceCounts::collect(node).await?.excess_over(&node.baseline);
        if left.iter().all(|(_, count)| *count == 0) || Instant::now() > deadline {
            return Ok(left);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
