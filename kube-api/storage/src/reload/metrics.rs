//! Metrics for reloads of configuration files, under upstream's names.
#![expect(missing_docs, reason = "internal")]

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
    /// The `plugin` label, which tells several configurations with one subject apart.
    plugin: Option<&'static str>,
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
            plugin: None,
            counts: Default::default(),
            last_timestamps: Default::default(),
            hash: hash(text).into(),
        }
    }

    #[must_use]
    pub fn of_plugin(self, plugin: &'static str) -> Self {
        Self { plugin: Some(plugin), ..self }
    }

    fn labels<'l>(&self, label: (&'l str, &'l str)) -> Vec<(&'l str, &'l str)> {
        std::iter::once(label).chain(self.plugin.map(|plugin| ("plugin", plugin))).collect()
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
    let files: Vec<_> = files.into_iter().collect();
    for same_subject in files.chunk_by(|a, b| a.subject == b.subject) {
        registry.register_collector(Box::new(ConfigReloadCollector(same_subject.to_vec())));
    }
}

/// Encodes the metrics of the configurations with one subject.
#[derive(Debug)]
struct ConfigReloadCollector(Vec<Arc<ConfigReloadMetrics>>);

impl Collector for ConfigReloadCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let subject = self.0.first().map_or("", |file| file.subject);
        let name = |name: &str| format!("apiserver_{subject}_config_controller_{name}");
        let names = ["automatic_reloads", "automatic_reload_last_timestamp_seconds", "last_config_info"];
        let [reloads, timestamps, info] = names.map(name);
        let by_status = || {
            let statuses = self.0.iter().flat_map(|file| [(file, 0), (file, 1)]);
            statuses.map(|(file, at): (&Arc<ConfigReloadMetrics>, usize)| {
                (Arc::clone(file), at, file.labels(("status", STATUS[at])))
            })
        };
        let help = "Total number of automatic reloads of a configuration file split by status";
        let mut family = encoder.encode_descriptor(&reloads, help, None, MetricType::Counter)?;
        for (file, at, labels) in by_status() {
            ConstCounter::new(file.counts[at].load(Relaxed)).encode(family.encode_family(&labels)?)?;
        }
        let help = "Timestamp of the last automatic reload of a configuration file split by status";
        let mut family = encoder.encode_descriptor(&timestamps, help, None, MetricType::Gauge)?;
        for (file, at, labels) in
            by_status().filter(|(file, at, _)| file.last_timestamps[*at].load(Relaxed) > 0)
        {
            ConstGauge::new(file.last_timestamps[at].load(Relaxed)).encode(family.encode_family(&labels)?)?;
        }
        let help = "Information about the last applied configuration with hash as label";
        let mut family = encoder.encode_descriptor(&info, help, None, MetricType::Gauge)?;
        for file in &self.0 {
            let hash = file.hash.lock().clone();
            let labels = file.labels(("hash", hash.as_str()));
            ConstGauge::new(1i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
