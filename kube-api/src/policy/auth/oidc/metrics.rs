//! The JWT authenticator's metrics. They are process-wide, so that they outlast a reload of the configuration. An
//! issuer's series end with its last authenticator.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use jiff::Timestamp;
use kube_api_storage::metrics::histogram::{AtomicHistogram, MICROSECOND_SCALE};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use sha2::{Digest, Sha256};

const LATENCY_BUCKETS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const ISSUER_LABEL: &str = "jwt_issuer_hash";

/// The metrics by the hash of their issuer.
static ISSUERS: Mutex<BTreeMap<String, Weak<IssuerMetrics>>> = Mutex::new(BTreeMap::new());

/// The metrics of one issuer.
#[derive(Debug)]
pub(super) struct IssuerMetrics {
    issuer_hash: String,
    success: ResultMetrics,
    failure: ResultMetrics,
    key_set_hash: Mutex<Option<String>>,
}

/// An issuer's metrics for one value of the `result` label.
#[derive(Debug)]
struct ResultMetrics {
    label: &'static str,
    latency: AtomicHistogram,
    /// The Unix time of the last JWKS fetch, or 0 for never.
    last_fetch: Gauge,
}

impl ResultMetrics {
    fn new(label: &'static str) -> Self {
        let latency = AtomicHistogram::new(LATENCY_BUCKETS, MICROSECOND_SCALE);
        Self { label, latency, last_fetch: Gauge::default() }
    }
}

impl IssuerMetrics {
    /// Returns the metrics of an issuer, which all its authenticators share.
    pub(super) fn of(issuer: &str) -> Arc<Self> {
        let issuer_hash = hash(issuer.as_bytes());
        let mut issuers = ISSUERS.lock();
        issuers.retain(|_, metrics| metrics.strong_count() > 0);
        if let Some(metrics) = issuers.get(&issuer_hash).and_then(Weak::upgrade) {
            return metrics;
        }

        let metrics = Arc::new(Self {
            issuer_hash: issuer_hash.clone(),
            success: ResultMetrics::new("success"),
            failure: ResultMetrics::new("failure"),
            key_set_hash: Mutex::default(),
        });
        issuers.insert(issuer_hash, Arc::downgrade(&metrics));
        metrics
    }

    pub(super) fn record_authentication<T, E>(&self, result: &Result<T, E>, elapsed: Duration) {
        self.for_result(result).latency.observe(elapsed.as_secs_f64());
    }

    pub(super) fn record_fetch<T, E>(&self, result: &Result<T, E>) {
        self.for_result(result).last_fetch.set(Timestamp::now().as_second());
    }

    pub(super) fn record_key_set(&self, document: &[u8]) {
        *self.key_set_hash.lock() = Some(hash(document));
    }

    fn for_result<T, E>(&self, result: &Result<T, E>) -> &ResultMetrics {
        if result.is_ok() { &self.success } else { &self.failure }
    }
}

fn hash(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

/// Encodes the metrics of all current issuers. A series appears once it has a value.
#[derive(Debug)]
pub(crate) struct JwtMetricsCollector;

impl Collector for JwtMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let issuers: Vec<Arc<IssuerMetrics>> = ISSUERS.lock().values().filter_map(Weak::upgrade).collect();

        let name = "apiserver_authentication_jwt_authenticator_latency_seconds";
        let mut family =
            encoder.encode_descriptor(name, "Time to authenticate a JWT", None, MetricType::Histogram)?;
        for issuer in &issuers {
            for result in [&issuer.success, &issuer.failure] {
                if result.latency.count() > 0 {
                    let labels = [("result", result.label), (ISSUER_LABEL, issuer.issuer_hash.as_str())];
                    result.latency.encode(family.encode_family(&labels)?)?;
                }
            }
        }

        let name = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_timestamp_seconds";
        let mut family =
            encoder.encode_descriptor(name, "Time of the last JWKS fetch", None, MetricType::Gauge)?;
        for issuer in &issuers {
            for result in [&issuer.success, &issuer.failure] {
                if result.last_fetch.get() > 0 {
                    let labels = [("result", result.label), (ISSUER_LABEL, issuer.issuer_hash.as_str())];
                    result.last_fetch.encode(family.encode_family(&labels)?)?;
                }
            }
        }

        let name = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_key_set_info";
        let mut family =
            encoder.encode_descriptor(name, "Hash of the last fetched JWKS", None, MetricType::Gauge)?;
        for issuer in &issuers {
            let Some(hash) = issuer.key_set_hash.lock().clone() else { continue };
            let labels = [(ISSUER_LABEL, issuer.issuer_hash.as_str()), ("hash", hash.as_str())];
            ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
