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

/// The reload metrics of one configuration file.
#[derive(Debug)]
pub struct ConfigReloadMetrics {
    subject: &'static str,
    /// The `plugin` label, which tells several configurations with one subject apart.
    plugin: Option<&'static str>,
    successes: Reloads,
    failures: Reloads,
    hash: Mutex<String>,
}

/// The reloads of a file that had the same outcome.
#[derive(Debug)]
struct Reloads {
    /// The `status` label.
    status: &'static str,
    count: AtomicU64,
    /// The Unix time of the last one, or 0 for never.
    last_timestamp: AtomicI64,
}

impl Reloads {
    fn new(status: &'static str) -> Self {
        Self { status, count: AtomicU64::new(0), last_timestamp: AtomicI64::new(0) }
    }

    fn record(&self) {
        self.count.fetch_add(1, Relaxed);
        self.last_timestamp.store(Timestamp::now().as_second(), Relaxed);
    }
}

fn hash(text: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(text)))
}

impl ConfigReloadMetrics {
    pub fn new(subject: &'static str, text: &[u8]) -> Self {
        Self {
            subject,
            plugin: None,
            successes: Reloads::new("success"),
            failures: Reloads::new("failure"),
            hash: hash(text).into(),
        }
    }

    #[must_use]
    pub fn of_plugin(self, plugin: &'static str) -> Self {
        Self { plugin: Some(plugin), ..self }
    }

    /// Returns the labels of a series: the given one, and the plugin if there is one.
    fn labels<'l>(&self, name: &'l str, value: &'l str) -> Vec<(&'l str, &'l str)> {
        match self.plugin {
            Some(plugin) => vec![(name, value), ("plugin", plugin)],
            None => vec![(name, value)],
        }
    }

    pub(super) fn subject(&self) -> &'static str {
        self.subject
    }

    /// Records a reload: a success with the applied `text`, or a failure if it is `None`.
    pub fn record(&self, text: Option<&[u8]>) {
        match text {
            Some(text) => {
                self.successes.record();
                *self.hash.lock() = hash(text);
            }
            None => self.failures.record(),
        }
    }

    #[cfg(test)]
    pub(super) fn counts(&self) -> [u64; 2] {
        [self.successes.count.load(Relaxed), self.failures.count.load(Relaxed)]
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
        let prefix = format!("apiserver_{subject}_config_controller");

        let name = format!("{prefix}_automatic_reloads");
        let help = "Total number of automatic reloads of a configuration file split by status";
        let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
        for file in &self.0 {
            for reloads in [&file.successes, &file.failures] {
                let labels = file.labels("status", reloads.status);
                ConstCounter::new(reloads.count.load(Relaxed)).encode(family.encode_family(&labels)?)?;
            }
        }

        let name = format!("{prefix}_automatic_reload_last_timestamp_seconds");
        let help = "Timestamp of the last automatic reload of a configuration file split by status";
        let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Gauge)?;
        for file in &self.0 {
            for reloads in [&file.successes, &file.failures] {
                let timestamp = reloads.last_timestamp.load(Relaxed);
                if timestamp > 0 {
                    let labels = file.labels("status", reloads.status);
                    ConstGauge::new(timestamp).encode(family.encode_family(&labels)?)?;
                }
            }
        }

        let name = format!("{prefix}_last_config_info");
        let help = "Information about the last applied configuration with hash as label";
        let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Gauge)?;
        for file in &self.0 {
            let hash = file.hash.lock().clone();
            let labels = file.labels("hash", &hash);
            ConstGauge::new(1i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
