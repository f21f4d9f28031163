//! The idle phase of the scale benchmark, which measures what the nodes cost without pods.

use super::harness::ScaleHarness;
use super::node::LEASE_RENEW_INTERVAL;
use crate::Failure;

/// The Lease intervals that pass before the measurement, while the controllers finish their work on the new nodes.
const SETTLING_INTERVALS: u32 = 1;
/// The Lease intervals that are measured. Every node renews its Lease once in each.
const MEASURED_INTERVALS: u32 = 2;

/// The CPU time that a control plane took in a period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuUsage {
    pub(super) cpu_seconds: f64,
    pub(super) seconds: f64,
}

impl CpuUsage {
    fn cores(self) -> f64 {
        self.cpu_seconds / self.seconds
    }

    /// Returns the CPU seconds beyond those that the `idle` cluster would have taken in the same period.
    pub(super) fn above(self, idle: Self) -> f64 {
        self.cpu_seconds - idle.cores() * self.seconds
    }
}

/// Measures the idle cluster. The cost of a node includes its share of the control plane's fixed cost.
pub(super) async fn run(harness: &mut ScaleHarness) -> Result<(), Failure> {
    wait(harness, SETTLING_INTERVALS).await?;
    harness.end_phase("settle")?;

    wait(harness, MEASURED_INTERVALS).await?;
    let seconds = harness.elapsed();
    harness.idle = CpuUsage { cpu_seconds: harness.end_phase("idle")?, seconds };
    harness.record("cpu-per-node-second-us", harness.idle.cores() * 1e6 / harness.size as f64);
    Ok(())
}

async fn wait(harness: &mut ScaleHarness, intervals: u32) -> Result<(), Failure> {
    while harness.elapsed() < (LEASE_RENEW_INTERVAL * intervals).as_secs_f64() {
        harness.pause("Lease renewals").await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_cost_is_subtracted_for_the_length_of_the_phase() {
        let idle = CpuUsage { cpu_seconds: 5.0, seconds: 20.0 };
        let create = CpuUsage { cpu_seconds: 100.0, seconds: 80.0 };
        assert!((create.above(idle) - 80.0).abs() < 1e-9);
    }
}
