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
const RESULTS: [&str; 2] = ["success", "failure"];
const ISSUER: &str = "jwt_issuer_hash";

/// The metrics by the hash of their issuer.
static ISSUERS: Mutex<BTreeMap<String, Weak<IssuerMetrics>>> = Mutex::new(BTreeMap::new());

/// The metrics of one issuer. Each array is in the order of `RESULTS`.
#[derive(Debug)]
pub(super) struct IssuerMetrics {
    latencies: [AtomicHistogram; 2],
    /// The Unix time of the last JWKS fetch, or 0 for never.
    last_fetches: [Gauge; 2],
    key_set_hash: Mutex<Option<String>>,
}

impl IssuerMetrics {
    pub(super) fn of(issuer: &str) -> Arc<Self> {
        let mut issuers = ISSUERS.lock();
        issuers.retain(|_, metrics| metrics.strong_count() > 0);
        let known = issuers.entry(hash(issuer.as_bytes())).or_default();
        let metrics = known.upgrade().unwrap_or_else(|| {
            let latencies = RESULTS.map(|_| AtomicHistogram::new(LATENCY_BUCKETS, MICROSECOND_SCALE));
            Arc::new(Self { latencies, last_fetches: Default::default(), key_set_hash: Mutex::default() })
        });
        *known = Arc::downgrade(&metrics);
        metrics
    }

    pub(super) fn record_authentication<T, E>(&self, result: &Result<T, E>, elapsed: Duration) {
        self.latencies[usize::from(result.is_err())].observe(elapsed.as_secs_f64());
    }

    pub(super) fn record_fetch<T, E>(&self, result: &Result<T, E>) {
        self.last_fetches[usize::from(result.is_err())].set(Timestamp::now().as_second());
    }

    pub(super) fn record_key_set(&self, document: &[u8]) {
        *self.key_set_hash.lock() = Some(hash(document));
    }
}

fn hash(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

#[derive(Debug)]
pub(crate) struct JwtMetricsCollector;

impl Collector for JwtMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all: Vec<_> =
            ISSUERS.lock().iter().filter_map(|(issuer, it)| Some((issuer.clone(), it.upgrade()?))).collect();
        let by_result =
            || all.iter().flat_map(|(issuer, it)| [0_usize, 1].map(|at| (issuer.as_str(), it, at)));

        let name = "apiserver_authentication_jwt_authenticator_latency_seconds";
        let mut family =
            encoder.encode_descriptor(name, "Time to authenticate a JWT", None, MetricType::Histogram)?;
        for (issuer, metrics, at) in by_result().filter(|(_, it, at)| it.latencies[*at].count() > 0) {
            metrics.latencies[at]
                .encode(family.encode_family(&[("result", RESULTS[at]), (ISSUER, issuer)])?)?;
        }
        let name = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_timestamp_seconds";
        let mut family =
            encoder.encode_descriptor(name, "Time of the last JWKS fetch", None, MetricType::Gauge)?;
        for (issuer, metrics, at) in by_result().filter(|(_, it, at)| it.last_fetches[*at].get() > 0) {
            metrics.last_fetches[at]
                .encode(family.encode_family(&[("result", RESULTS[at]), (ISSUER, issuer)])?)?;
        }
        let name = "apiserver_authentication_jwt_authenticator_jwks_fetch_last_key_set_info";
        let mut family =
            encoder.encode_descriptor(name, "Hash of the last fetched JWKS", None, MetricType::Gauge)?;
        for (issuer, metrics) in &all {
            let Some(hash) = metrics.key_set_hash.lock().clone() else { continue };
            let labels = [(ISSUER, issuer.as_str()), ("hash", hash.as_str())];
            ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
