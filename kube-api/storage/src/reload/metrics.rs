//! Metrics for reloads of configuration files, under upstream's names.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use sha2::{Digest, Sha256};

const STATUS: [&str; 2] = ["success", "failure"];

/// The reload metrics of one configuration file. Each array holds successes, then failures.
#[derive(Debug)]
pub struct ConfigReloadMetrics {
    subject: &'static str,
    counts: [AtomicU64; 2],
    /// The Unix time of the last success and the last failure, or 0 for never.
    last_timestamps: [AtomicI64; 2],
    hash: Mutex<String>,
}

fn hash(text: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(text)))
}

impl ConfigReloadMetrics {
    pub fn new(subject: &'static str, text: &[u8]) -> Self {
        Self {
            subject,
            counts: Default::default(),
            last_timestamps: Default::default(),
            hash: hash(text).into(),
        }
    }

    pub(super) fn subject(&self) -> &'static str {
        self.subject
    }

    /// Records a reload: a success with the applied `text`, or a failure if it is `None`.
    pub fn record(&self, text: Option<&[u8]>) {
        let at = usize::from(text.is_none());
        self.counts[at].fetch_add(1, Relaxed);
        self.last_timestamps[at].store(Timestamp::now().as_second(), Relaxed);
        if let Some(text) = text {
            *self.hash.lock() = hash(text);
        }
    }

    #[cfg(test)]
    pub(super) fn counts(&self) -> [u64; 2] {
        [0, 1].map(|at| self.counts[at].load(Relaxed))
    }
}

/// Registers the reload metrics of the given files.
pub fn register(registry: &mut Registry, files: impl IntoIterator<Item = Arc<ConfigReloadMetrics>>) {
    for file in files {
        registry.register_collector(Box::new(ConfigReloadCollector(file)));
    }
}

#[derive(Debug)]
struct ConfigReloadCollector(Arc<ConfigReloadMetrics>);

impl Collector for ConfigReloadCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let ConfigReloadMetrics { subject, counts, last_timestamps: last, hash } = &*self.0;
        let name = |name: &str| format!("apiserver_{subject}_config_controller_{name}");
        let names = ["automatic_reloads", "automatic_reload_last_timestamp_seconds", "last_config_info"];
        let [reloads, timestamps, info] = names.map(name);
        let help = "Total number of automatic reloads of a configuration file split by status";
        let mut family = encoder.encode_descriptor(&reloads, help, None, MetricType::Counter)?;
        for (status, count) in STATUS.iter().zip(counts) {
            ConstCounter::new(count.load(Relaxed)).encode(family.encode_family(&[("status", *status)])?)?;
        }
        let help = "Timestamp of the last automatic reload of a configuration file split by status";
        let mut family = encoder.encode_descriptor(&timestamps, help, None, MetricType::Gauge)?;
        for (status, at) in STATUS.iter().zip(last).filter(|(_, at)| at.load(Relaxed) > 0) {
            ConstGauge::new(at.load(Relaxed)).encode(family.encode_family(&[("status", *status)])?)?;
        }
        let help = "Information about the last applied configuration with hash as label";
        let mut family = encoder.encode_descriptor(&info, help, None, MetricType::Gauge)?;
        ConstGauge::new(1i64).encode(family.encode_family(&[("hash", hash.lock().as_str())])?)
    }
}
