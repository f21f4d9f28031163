//! Computes CPU usage rates from cumulative CPU time.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};

use super::summary::{CpuMemoryStats, CpuStats, Summary};

/// The minimum time over which a CPU usage rate is averaged, as upstream. Only the first rate may cover a
/// shorter time.
const WINDOW: SignedDuration = SignedDuration::from_secs(10);
/// The minimum time over which the first CPU usage rate is averaged. A shorter time would yield only noise.
const MIN_WINDOW: SignedDuration = SignedDuration::from_secs(1);
const NANO_CORES_PER_CORE: u128 = 1_000_000_000;

/// An earlier sample of cumulative CPU time, and the most recently computed rate.
#[derive(Debug, Clone, Copy, PartialEq)]
struct CpuSample {
    at: Timestamp,
    nanos: u64,
    rate: Option<u64>,
}

/// The CPU samples kept between collections, for each node, pod and container in the last summary.
#[derive(Debug, Default)]
pub(super) struct CpuRateTracker(HashMap<CpuConsumer, CpuSample>);

/// Identifies the owner of a CPU time counter.
#[derive(Debug, PartialEq, Eq, Hash)]
enum CpuConsumer {
    Node,
    SystemContainer { name: String },
    Pod { uid: String },
    Container { id: String },
}

impl CpuRateTracker {
    /// Fills in `usageNanoCores` in a summary. Pods and containers start with zero CPU time, so their first
    /// rate is the average since they started.
    pub(super) fn fill(&mut self, summary: &mut Summary) {
        // Starting from an empty map forgets the pods and containers that are gone.
        let mut previous = std::mem::take(self);

        self.fill_one(&mut previous, CpuConsumer::Node, None, &mut summary.node.used);
        for system in &mut summary.node.system_containers {
            let key = CpuConsumer::SystemContainer { name: system.name.clone() };
            self.fill_one(&mut previous, key, None, &mut system.used);
        }
        for pod in &mut summary.pods {
            let key = CpuConsumer::Pod { uid: pod.pod_ref.uid.clone() };
            self.fill_one(&mut previous, key, Some(pod.start_time), &mut pod.used);

            for container in &mut pod.containers {
                let key = CpuConsumer::Container { id: container.id.clone() };
                self.fill_one(&mut previous, key, Some(container.start_time), &mut container.used);
            }
        }
    }

    /// Fills in one rate, and carries its sample over from `previous`.
    fn fill_one(
        &mut self,
        previous: &mut Self,
        key: CpuConsumer,
        start: Option<Timestamp>,
        used: &mut CpuMemoryStats,
    ) {
        let Some(cpu) = &mut used.cpu else { return };
        let sample = CpuSample::advance(previous.0.remove(&key), start, cpu);
        cpu.usage_nano_cores = sample.rate;
        self.0.insert(key, sample);
    }
}

impl CpuSample {
    /// Returns the sample to keep after the measurement `cpu`. `start` is when the counter was zero, if known.
    fn advance(previous: Option<Self>, start: Option<Timestamp>, cpu: &CpuStats) -> Self {
        let at = cpu.time;
        let nanos = cpu.usage_core_nano_seconds;

        // A concurrent collection already stored a newer sample.
        if let Some(newer) = previous
            && newer.at > at
            && newer.nanos >= nanos
        {
            return newer;
        }

        // A counter that went backwards has been reset, so it starts over like a new one.
        let continued = previous.filter(|older| older.at <= at && older.nanos <= nanos);
        let baseline = continued.unwrap_or_else(|| Self::first_baseline(start, cpu));

        let elapsed = at.duration_since(baseline.at);
        let required = if baseline.rate.is_some() { WINDOW } else { MIN_WINDOW };
        if elapsed < required {
            return baseline;
        }

        let used = u128::from(nanos - baseline.nanos);
        let nano_cores = used * NANO_CORES_PER_CORE / elapsed.as_nanos().unsigned_abs().max(1);
        let rate = Some(u64::try_from(nano_cores).unwrap_or(u64::MAX));

        // An early first rate keeps its baseline, so that the next rate follows one window after that.
        if elapsed < WINDOW { Self { rate, ..baseline } } else { Self { at, nanos, rate } }
    }

    /// Returns the sample that a new counter's first rate is computed from.
    fn first_baseline(start: Option<Timestamp>, cpu: &CpuStats) -> Self {
        match start {
            Some(start) if start < cpu.time => Self { at: start, nanos: 0, rate: None },
            _ => Self { at: cpu.time, nanos: cpu.usage_core_nano_seconds, rate: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Returns the rate in millicores after each sample, given as (time in seconds, CPU time in milliseconds).
    fn rates(start: Option<i64>, samples: &[(i64, u64)]) -> Vec<Option<u64>> {
        let at = |second| Timestamp::from_second(1000 + second).unwrap();
        let mut sample = None;
        let mut rates = Vec::new();
        for (second, millis) in samples {
            let cpu = CpuStats {
                time: at(*second),
                usage_core_nano_seconds: millis * SECOND / 1000,
                ..CpuStats::default()
            };
            let next = CpuSample::advance(sample, start.map(at), &cpu);
            rates.push(next.rate.map(|rate| rate / 1_000_000));
            sample = Some(next);
        }
        rates
    }

    #[test]
    fn cpu_rate_covers_last_full_window() {
        let samples = [(0, 1000), (5, 2000), (8, 9000), (10, 3000), (15, 9000), (20, 8000), (25, 1000)];
        // The third and fifth samples come too early to change the rate, and the decreasing counter resets it.
        let expected = [None, Some(200), Some(200), Some(200), Some(200), Some(500), None];
        assert_eq!(rates(None, &samples), expected);
        assert_eq!(rates(None, &[(0, 0), (10, 1000), (30, 5000)]), [None, Some(100), Some(200)]);
        let late = [(0, 0), (20, 2000), (10, 500), (30, 4000)];
        assert_eq!(rates(None, &late), [None, Some(100), Some(100), Some(200)]);
    }

    #[test]
    fn first_cpu_rate_is_average_since_start() {
        assert_eq!(rates(Some(0), &[(4, 2000), (6, 9000), (10, 4000)]), [Some(500), Some(500), Some(400)]);
        assert_eq!(rates(Some(0), &[(0, 10)]), [None]);
    }
}
