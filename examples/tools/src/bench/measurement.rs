//! Benchmark results.

use std::time::Duration;

use tokio::time::Instant;

/// Whether higher or lower values of a measurement are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OptimizationGoal {
    Maximize,
    Minimize,
}

impl OptimizationGoal {
    /// Returns the factor by which `ours` is better than `peer`.
    pub(crate) fn ratio(self, ours: f64, peer: f64) -> f64 {
        match self {
            Self::Maximize => ours / peer,
            Self::Minimize => peer / ours,
        }
    }
}

/// One benchmark result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Measurement {
    /// The measurement's name, which is stable across versions.
    pub(crate) name: String,
    /// The value for our implementation.
    pub(crate) ours: f64,
    /// The value for the upstream implementation or the baseline, if it was measured.
    pub(crate) peer: Option<f64>,
    pub(crate) goal: OptimizationGoal,
}

impl Measurement {
    /// Creates a measurement of a cost, such as a time or a size.
    pub(crate) fn new(name: impl Into<String>, ours: f64) -> Self {
        Self { name: name.into(), ours, peer: None, goal: OptimizationGoal::Minimize }
    }

    /// Creates a measurement whose higher values are better.
    pub(crate) fn rate(name: impl Into<String>, ours: f64) -> Self {
        Self { goal: OptimizationGoal::Maximize, ..Self::new(name, ours) }
    }

    /// Adds the upstream implementation's value.
    #[must_use]
    pub(crate) fn with_peer(self, peer: f64) -> Self {
        Self { peer: Some(peer), ..self }
    }
}

impl std::fmt::Display for Measurement {
    /// Formats the name, our value, the upstream value and their ratio, separated by tabs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\t{:.1}", self.name, self.ours)?;
        let Some(peer) = self.peer else { return write!(f, "\t-\t-") };

        match self.goal.ratio(self.ours, peer) {
            ratio if ratio.is_finite() => write!(f, "\t{peer:.1}\t{ratio:.2}"),
            _ => write!(f, "\t{peer:.1}\t-"),
        }
    }
}

/// Gives each of our measurements the value of the peer's that has the same name. Repeated names pair in order.
pub(crate) fn pair(ours: Vec<Measurement>, peer: &[Measurement]) -> Vec<Measurement> {
    let mut unpaired = Vec::from_iter(peer);
    let mut value = |name: &str| {
        let index = unpaired.iter().position(|figure| figure.name == name)?;
        Some(unpaired.remove(index).ours)
    };
    ours.into_iter().map(|figure| Measurement { peer: value(&figure.name), ..figure }).collect()
}

pub(crate) fn per_second(operations: usize, since: Instant) -> f64 {
    operations as f64 / since.elapsed().max(Duration::from_micros(1)).as_secs_f64()
}

/// Returns the 99th percentile in milliseconds.
pub(crate) fn p99(mut times: Vec<Duration>) -> Option<f64> {
    times.sort_unstable();
    Some(times.get((times.len() * 99).div_ceil(100).checked_sub(1)?)?.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p99_returns_99th_percentile_in_milliseconds() {
        assert_eq!(p99((1..=200).rev().map(Duration::from_secs).collect()), Some(198_000.0));
        assert_eq!(p99(Vec::new()), None);
    }

    #[test]
    fn ratio_of_cost_is_above_one_when_ours_is_lower() {
        let line = |ours| Measurement::new("start-ms", ours).with_peer(140.0).to_string();
        assert_eq!(line(10.0), "start-ms\t10.0\t140.0\t14.00");
        assert_eq!(line(0.0), "start-ms\t0.0\t140.0\t-");
    }

    #[test]
    fn measurement_formats_as_tab_separated_line() {
        let figures = [Measurement::rate("put-1", 300.0).with_peer(100.0), Measurement::rate("put-64", 10.0)];
        let lines = figures.map(|figure| figure.to_string());
        assert_eq!(lines, ["put-1\t300.0\t100.0\t3.00", "put-64\t10.0\t-\t-"]);
    }
}
