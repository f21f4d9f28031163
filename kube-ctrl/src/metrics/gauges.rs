//! Gauges that controllers report at scrape time.

use super::{MetricSample, gauge_encoder};
use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::sync::Weak;

/// The name and help text of each gauge that a controller may report.
const GAUGES: [(&str, &str); 7] = [
    ("attachdetach_controller_total_volumes", "Number of volumes in A/D Controller"),
    ("node_ipam_controller_cidrset_usage_cidrs", "Gauge measuring percentage of allocated CIDRs."),
    ("node_ipam_controller_cirdset_max_cidrs", "Maximum number of CIDRs that can be allocated."),
    ("selinux_warning_controller_selinux_volume_conflict", "Conflict between two Pods using the same volume"),
    (
        "statefulset_controller_statefulset_max_unavailable",
        "Maximum number of unavailable pods allowed during StatefulSet rolling updates",
    ),
    (
        "statefulset_controller_statefulset_unavailable_replicas",
        "Current number of unavailable pods in StatefulSet",
    ),
    ("storage_count_attachable_volumes_in_use", "Measure number of volumes in use"),
];

/// A source of gauge values, queried at scrape time.
pub(crate) trait GaugeSource: Send + Sync {
    /// Returns the current values of the source's gauges.
    fn measure(&self) -> Vec<MetricSample>;
}

/// The registered gauge sources, held by weak reference.
#[derive(Default)]
pub(super) struct GaugeSources(Mutex<Vec<Weak<dyn GaugeSource>>>);

impl fmt::Debug for GaugeSources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GaugeSources").field(&self.0.lock().len()).finish()
    }
}

impl GaugeSources {
    pub(super) fn add(&self, source: Weak<dyn GaugeSource>) {
        self.0.lock().push(source);
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let sources: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        let samples: Vec<MetricSample> = sources.iter().flat_map(|source| source.measure()).collect();
        for (name, help) in GAUGES {
            let mut values = samples.iter().filter(|sample| sample.metric == name).peekable();
            if values.peek().is_none() {
                continue;
            }

            let mut family = gauge_encoder(encoder, name, help)?;
            for sample in values {
                ConstGauge::new(sample.amount).encode(family.encode_family(&sample.labels)?)?;
            }
        }
        Ok(())
    }
}
