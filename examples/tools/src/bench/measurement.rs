//! Benchmark results.

use std::time::Duration;

use tokio::time::Instant;

/// One benchmark result. Larger is better, unless the name ends in a unit of time or size.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Measurement {
    /// The measurement's name, which is stable across versions.
    pub(crate) name: String,
    /// The value for our implementation.
    pub(crate) ours: f64,
    /// The value for the upstream implementation, if it was measured.
    pub(crate) peer: Option<f64>,
}

impl Measurement {
    /// Creates a measurement of our implementation.
    pub(crate) fn new(name: impl Into<String>, ours: f64) -> Self {
        Self { name: name.into(), ours, peer: None }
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
        match self.peer {
            Some(peer) => write!(f, "\t{peer:.1}\t{:.2}", self.ours / peer),
            None => write!(f, "\t-\t-"),
        }
    }
}

pub(crate) fn per_second(operations: usize, since: Instant) -> f64 {
    operations as f64 / since.elapsed().max(Duration::from_micros(1)).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurement_formats_as_tab_separated_line() {
        let figures = [Measurement::new("put-1", 300.0).with_peer(100.0), Measurement::new("put-64", 10.0)];
        let lines = figures.map(|figure| figure.to_string());
        assert_eq!(lines, ["put-1\t300.0\t100.0\t3.00", "put-64\t10.0\t-\t-"]);
    }
}
