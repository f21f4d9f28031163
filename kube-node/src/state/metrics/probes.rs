//! Metrics of probe results, kept for as long as their pod exists.

use std::collections::BTreeMap;
use std::time::Duration;

use kube_shared_telemetry::prometheus::{DEFAULT_BUCKETS, Histogram, MetricType, TextEncoder};

use crate::pod::uid::PodUid;

/// Identifies one probe of one container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeLabels {
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) uid: PodUid,
    pub(crate) container: String,
    /// The probe type: `Liveness`, `Readiness` or `Startup`.
    pub(crate) kind: &'static str,
}

#[derive(Debug)]
struct ProbeCounters {
    successful: u64,
    failed: u64,
    durations: Histogram,
}

#[derive(Debug, Default)]
pub(super) struct ProbeMetrics(BTreeMap<ProbeLabels, ProbeCounters>);

impl ProbeMetrics {
    pub(super) fn record(&mut self, probe: &ProbeLabels, success: bool, duration: Duration) {
        let results = self.0.entry(probe.clone()).or_insert_with(|| ProbeCounters {
            successful: 0,
            failed: 0,
            durations: Histogram::new(DEFAULT_BUCKETS),
        });

        if success {
            results.successful += 1;
        } else {
            results.failed += 1;
        }
        results.durations.observe_duration(duration);
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|probe, _| exists(probe.uid.as_str()));
    }

    pub(super) fn render(&self, text: &mut TextEncoder) {
        text.family("prober_probe_total", MetricType::Counter, "[BETA] Probes of a container by result");
        for (probe, results) in &self.0 {
            for (result, count) in [("successful", results.successful), ("failed", results.failed)] {
                let labels =
                    [&probe.labels()[..], &[("pod_uid", probe.uid.as_str()), ("result", result)]].concat();
                text.sample(&labels, count);
            }
        }
        text.family(
            "prober_probe_duration_seconds",
            MetricType::Histogram,
            "[ALPHA] Time until a probe is answered",
        );
        for (probe, results) in &self.0 {
            text.histogram(&probe.labels(), &results.durations);
        }
    }
}

impl ProbeLabels {
    fn labels(&self) -> [(&str, &str); 4] {
        [
            ("container", &self.container),
            ("namespace", &self.namespace),
            ("pod", &self.pod),
            ("probe_type", self.kind),
        ]
    }
}
