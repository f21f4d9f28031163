//! Compares two servers by alternating samples of the same workload.

use std::fmt;

use super::programs::StoreBinary;
pub(crate) use crate::measurement::OptimizationGoal;
use crate::{Failure, progress};

/// The number of bootstrap resamples for the confidence interval.
const BOOTSTRAP_RESAMPLES: usize = 2_000;
const SIDES: [&str; 2] = ["ours", "peer"];

/// A benchmark workload that runs against one server binary of type `P` at a time.
pub(crate) trait Workload<P = StoreBinary> {
    /// The state of a server that is prepared for this workload.
    type Ready;

    /// Returns each measurement's name and whether higher or lower is better, in the order of a sample's values.
    fn measurements(&self) -> Vec<(String, OptimizationGoal)>;

    /// Returns the number of sample pairs to run. Slow workloads lower the requested number.
    fn pairs(&self, requested: usize) -> usize {
        requested
    }

    /// Starts a server and loads its initial data.
    async fn prepare(&self, program: &P) -> Result<Self::Ready, Failure>;

    /// Takes one sample.
    async fn sample(&self, ready: &mut Self::Ready) -> Result<Vec<f64>, Failure>;
}

/// One measurement's samples for both servers.
#[derive(Clone, Debug)]
pub(crate) struct MeasurementComparison {
    pub(crate) name: String,
    pub(crate) better: OptimizationGoal,
    pub(crate) samples: PairedSamples,
}

/// Both servers' samples, in the order taken. `peer` is empty if there is no upstream server to compare with.
#[derive(Clone, Debug, Default)]
pub(crate) struct PairedSamples {
    pub(crate) ours: Vec<f64>,
    pub(crate) peer: Vec<f64>,
}

/// Runs a workload against `programs`, of which the first is ours.
pub(crate) async fn run<P, W: Workload<P>>(
    workload: &W,
    programs: &[P],
    pairs: usize,
) -> Result<Vec<MeasurementComparison>, Failure> {
    let title = workload.measurements().into_iter().next().map(|(name, _)| name).unwrap_or_default();
    let pairs = workload.pairs(pairs);

    let mut ready = Vec::new();
    for (program, side) in programs.iter().zip(SIDES) {
        progress::step(format!("{title}, {side}: preparing"));
        ready.push(workload.prepare(program).await?);
    }

    let figures = workload.measurements().into_iter();
    let mut all: Vec<_> = figures
        .map(|(name, better)| MeasurementComparison { name, better, samples: PairedSamples::default() })
        .collect();
    for pair in 0..=pairs {
        let mut order: Vec<usize> = (0..ready.len()).collect();
        if pair % 2 == 1 {
            order.reverse();
        }
        for side in order {
            let Some(ready) = ready.get_mut(side) else { continue };
            progress::step(format!("{title}, {}: sample {} of {}", SIDES[side], pair + 1, pairs + 1));
            let sample = workload.sample(ready).await?;
            // The first pair is a warm-up and is discarded.
            for (figure, value) in all.iter_mut().zip(sample).filter(|_| pair > 0) {
                let samples = &mut figure.samples;
                if side == 0 { samples.ours.push(value) } else { samples.peer.push(value) }
            }
        }
    }

    // A later workload may fail, and end the run without results.
    all.iter().for_each(progress::report);
    Ok(all)
}

impl MeasurementComparison {
    /// Returns the ratio of each sample pair. A ratio above 1 means that our server is better.
    pub(crate) fn ratios(&self) -> Vec<f64> {
        let pairs = self.samples.ours.iter().zip(&self.samples.peer);
        pairs.map(|(ours, peer)| self.better.ratio(*ours, *peer)).collect()
    }

    /// Returns the median ratio and its 95% bootstrap confidence interval.
    pub(crate) fn ratio(&self) -> Option<(f64, [f64; 2])> {
        let ratios = self.ratios();
        let mut random = fastrand::Rng::with_seed(1);
        let mut resample =
            || median((0..ratios.len()).filter_map(|_| random.choice(&ratios).copied()).collect());
        let mut medians: Vec<f64> = (0..BOOTSTRAP_RESAMPLES).map(|_| resample()).collect();
        medians.sort_by(f64::total_cmp);
        let at = |share: f64| medians.get((share * BOOTSTRAP_RESAMPLES as f64) as usize).copied();
        Some((Some(median(ratios)).filter(|ratio| !ratio.is_nan())?, [at(0.025)?, at(0.975)?]))
    }
}

/// Returns the median, or NaN if there are no values.
pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let low = values.get(values.len().wrapping_sub(1) / 2);
    let high = values.get(values.len() / 2);
    low.zip(high).map_or(f64::NAN, |(low, high)| f64::midpoint(*low, *high))
}

impl fmt::Display for MeasurementComparison {
    /// Formats the name, both medians, the ratio and its confidence interval, separated by tabs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\t{:.1}", self.name, median(self.samples.ours.clone()))?;
        let Some((ratio, [low, high])) = self.ratio() else { return write!(f, "\t-\t-") };
        write!(f, "\t{:.1}", median(self.samples.peer.clone()))?;
        // The ratio is infinite if one value is zero.
        if !ratio.is_finite() {
            return write!(f, "\t-");
        }
        write!(f, "\t{ratio:.2}\t[{low:.2}, {high:.2}]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_inverted_when_lower_is_better() {
        let samples = PairedSamples { ours: vec![10.0, 12.0, 11.0], peer: vec![40.0, 36.0, 55.0] };
        let mut figure =
            MeasurementComparison { name: "cpu-us".into(), better: OptimizationGoal::Minimize, samples };
        assert_eq!(figure.to_string(), "cpu-us\t11.0\t40.0\t4.00\t[3.00, 5.00]");
        figure.better = OptimizationGoal::Maximize;
        assert_eq!(figure.ratio().map(|(ratio, _)| ratio), Some(0.25));
        figure.better = OptimizationGoal::Minimize;
        figure.samples.ours = vec![0.0];
        assert_eq!(figure.to_string(), "cpu-us\t0.0\t40.0\t-");
        figure.samples.ours = vec![11.0];
        figure.samples.peer.clear();
        assert_eq!(figure.to_string(), "cpu-us\t11.0\t-\t-");
    }
}
