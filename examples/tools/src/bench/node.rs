//! Our kubelet with its embedded runtime beside a stock kubelet with containerd. Each is a process of its own, under a control plane of ours.

mod census;
mod machine;
mod pods;
mod side;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};

use super::Figure;
use crate::Failure;
use census::{Holdings, Usage};
use pods::{Pods, Volumes};
use side::{Kind, Side};

/// How long memory is left to settle before it is read.
const SETTLE: Duration = Duration::from_secs(10);
/// How long a node may take to release what deleted pods had.
const RELEASE: Duration = Duration::from_secs(60);

/// The sizes of `bench node`.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Options {
    /// Pods at once.
    #[arg(long, default_value_t = 110, value_parser = clap::value_parser!(u8).range(1..=240))]
    pods: u8,
    /// Single starts, of which the median counts.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u8).range(1..))]
    samples: u8,
    /// Seconds over which idle CPU time is measured.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    idle: u64,
    /// How often the pods come and go with volumes before our node is checked for leaks.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
}

/// Starts this program again in namespaces of its own, where it prints the figures.
///
/// # Errors
/// Without root, if a pod does not run, and if our node leaks.
pub(crate) async fn run(peer: Option<&Path>, options: Options) -> Result<Vec<Figure>, Failure> {
    let Some(machine) = machine::enter().await? else { return Ok(Vec::new()) };
    let ours = Side::start(Kind::Ours, &machine).await?;
    let mut figures = measure(&ours, options).await?;
    let leaked = leaks(&ours, options).await?;
    ours.stop().await?;
    if let Some(folder) = peer {
        let stock = Side::start(Kind::Stock(folder), &machine).await?;
        let theirs = measure(&stock, options).await?;
        figures = figures.into_iter().zip(theirs).map(|(ours, theirs)| ours.beside(theirs.ours)).collect();
        stock.stop().await?;
    }
    figures.extend(leaked.iter().map(|(what, count)| Figure::new(format!("leaked-{what}"), *count as f64)));
    if leaked.iter().any(|(_, count)| *count > 0) {
        figures.iter().for_each(|figure| println!("{figure}"));
        return Err("our node has not released all that its pods had".into());
    }
    Ok(figures)
}

async fn measure(side: &Side, options: Options) -> Result<Vec<Figure>, Failure> {
    let (pods, many) = (Pods::new(side), options.pods);
    let one = median(&pods, Volumes::Token, options.samples).await?;
    let claim = median(&pods, Volumes::Claim, options.samples).await?;
    let all = pods.start(many, Volumes::Token).await?;
    sleep(SETTLE).await;
    let before = Usage::of_node(side)?;
    sleep(Duration::from_secs(options.idle)).await;
    let after = Usage::of_node(side)?;
    pods.delete().await?;
    Ok(vec![
        Figure::new("pod-running-ms", millis(one)),
        Figure::new("pod-with-claim-running-ms", millis(claim)),
        Figure::new(format!("pods-{many}-running-ms"), millis(all)),
        Figure::new(format!("pods-{many}-pss-mib"), after.pss),
        Figure::new(
            format!("pods-{many}-idle-millicores"),
            millis(after.cpu.saturating_sub(before.cpu)) / options.idle as f64,
        ),
    ])
}

/// Of single pods, after one that warms the caches.
async fn median(pods: &Pods<'_>, volumes: Volumes, samples: u8) -> Result<Duration, Failure> {
    let mut times = Vec::new();
    for _ in 0..=samples {
        // A stock kubelet relists once a second, and a deletion ends just after that: without a pause every start would meet one phase.
        sleep(Duration::from_millis(fastrand::u64(..1000))).await;
        times.push(pods.start(1, volumes).await?);
        pods.delete().await?;
    }
    let times = &mut times[1..];
    times.sort();
    Ok(times[times.len() / 2])
}

/// How much of each kind is left after the rounds. It is compared with the node as it was before its first pod.
async fn leaks(side: &Side, options: Options) -> Result<Vec<(&'static str, usize)>, Failure> {
    let pods = Pods::new(side);
    for _ in 0..options.rounds {
        pods.start(options.pods, Volumes::All).await?;
        let held = Holdings::of(side).await?.beyond(&side.empty);
        if let Some((what, _)) = held.iter().find(|(_, count)| *count < options.pods.into()) {
            return Err(format!("the leak check does not see the {what} of running pods").into());
        }
        pods.delete().await?;
    }
    let end = Instant::now() + RELEASE;
    loop {
        let left = Holdings::of(side).await?.beyond(&side.empty);
        if left.iter().all(|(_, count)| *count == 0) || Instant::now() > end {
            return Ok(left);
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
