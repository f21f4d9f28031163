//! Compares the work of two `cluster` binaries by counts, which vary far less than times.

mod callgrind;
mod meter;
mod pod_life;
mod verbs;

use std::path::{Path, PathBuf};

use super::existing_file;
use crate::measurement::pair;
use crate::namespace::isolated;
use crate::watchdog::guard;
use crate::{Failure, Measurement, progress};
use callgrind::Callgrind;
use meter::Meter;
use pod_life::PodLife;

const MAX_RISE_PERCENT: f64 = 5.0;
/// A rise up to this amount may be from a periodic Event or from watch bookmarks.
const NOISE: [(&str, f64); 2] = [("-store-writes", 0.25), ("-watch-bytes", 200.0)];
const NAMESPACE: &str = "/api/v1/namespaces/default";
const STRATEGIC_MERGE: &str = "strategic-merge-patch+json";

/// The options of `bench compare`.
#[derive(clap::Args)]
pub(crate) struct CompareOptions {
    /// The earlier `cluster` binary.
    #[arg(value_parser = existing_file)]
    old: PathBuf,
    /// The later `cluster` binary, built with the same profile and toolchain.
    #[arg(value_parser = existing_file)]
    new: PathBuf,
}

/// Prints each count of the new binary, that of the old one and their ratio, and fails if one has risen.
pub(crate) async fn run(options: CompareOptions) -> Result<(), Failure> {
    let mut figures = run_round(&options).await?;
    if figures.iter().any(|figure| describe_rise(figure).is_some()) {
        progress::step("a count has risen: measuring again");
        figures = figures.into_iter().zip(run_round(&options).await?).map(lowest).collect();
    }

    progress::step("comparing");
    crate::print(&figures);

    let rises = Vec::from_iter(figures.iter().filter_map(describe_rise));
    if !rises.is_empty() {
        return Err(format!("these rose by over {MAX_RISE_PERCENT} %:\n{}", rises.join("\n")).into());
    }
    Ok(())
}

async fn run_round(options: &CompareOptions) -> Result<Vec<Measurement>, Failure> {
    let old = run_side(&options.old).await?;
    let new = run_side(&options.new).await?;
    Ok(pair(new, &old))
}

/// Keeps each side's lower count, since periodic work and other load only add to one.
fn lowest((first, second): (Measurement, Measurement)) -> Measurement {
    let peer = first.peer.into_iter().chain(second.peer).reduce(f64::min);
    Measurement { ours: first.ours.min(second.ours), peer, ..first }
}

/// Runs the workload twice, because scraping the metrics under callgrind would take longer than the workload.
async fn run_side(program: &Path) -> Result<Vec<Measurement>, Failure> {
    let mut figures = Vec::new();
    for callgrind in [Some(Callgrind::new()?), None] {
        let program = program.to_owned();
        figures.extend(isolated(async move || guard(measure(&program, callgrind)).await).await?);
    }
    Ok(figures)
}

async fn measure(program: &Path, callgrind: Option<Callgrind>) -> Result<Vec<Measurement>, Failure> {
    let meter = Meter::start(program, callgrind).await?;
    let pod_life = PodLife::prepare(&meter).await?;
    meter.start_counting().await?;

    let mut figures = verbs::measure(&meter).await?;
    figures.extend(meter.measure("pod-life", pod_life.run()).await?);
    Ok(figures)
}

fn describe_rise(figure: &Measurement) -> Option<String> {
    let old = figure.peer?;
    let new = figure.ours;
    let noise = NOISE.iter().find(|(unit, _)| figure.name.ends_with(unit)).map_or(0.0, |(_, noise)| *noise);

    let has_risen = new - old > noise.max(old * MAX_RISE_PERCENT / 100.0);
    has_risen.then(|| format!("  {} from {old:.1} to {new:.1}", figure.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compare_names_only_rises_over_five_percent() {
        let rise = |old, new| describe_rise(&Measurement::new("get-store-writes", new).with_peer(old));

        assert_eq!(rise(100.0, 106.0).unwrap(), "  get-store-writes from 100.0 to 106.0");
        assert!(rise(0.0, 1.0).is_some());
        assert_eq!([rise(100.0, 105.0), rise(100.0, 50.0), rise(0.0, 0.1)], [None, None, None]);
    }

    #[test]
    fn compare_keeps_lower_count_of_each_side() {
        let count = |old, new| Measurement::new("get-instructions", new).with_peer(old);
        assert_eq!(lowest((count(100.0, 108.0), count(107.0, 101.0))), count(100.0, 101.0));
    }
}
