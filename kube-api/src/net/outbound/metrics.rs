//! Metrics for outbound calls, under client-go's metric names. They are process-wide, like the memory
//! metrics, so each of several servers in one process reports the calls of all.

use std::io;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use http::{Method, StatusCode};
use kube_api_storage::metrics::family::BoundedFamily;
use kube_api_storage::metrics::histogram::{AtomicHistogram, MICROSECOND_SCALE, UNIT_SCALE};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use rustls::CertificateError;

/// Upstream's histogram buckets, in seconds and in bytes.
const LATENCY_BUCKETS: &[f64] = &[0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];
const SIZE_BUCKETS: &[f64] = &[
    64.0,
    256.0,
    512.0,
    1024.0,
    4096.0,
    16384.0,
    65536.0,
    262_144.0,
    1_048_576.0,
    4_194_304.0,
    16_777_216.0,
];
/// The OIDs of the signature algorithms SHA-1 with RSA and ECDSA with SHA-1.
const SHA1_SIGNATURE_OIDS: [&[u8]; 2] =
    [&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x05], &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x01]];

/// The methods and status codes whose series a [`ClientRequestRecorder`] caches.
const CACHED_METHODS: [&str; 5] = ["GET", "PUT", "PATCH", "POST", "DELETE"];
const CACHED_CODES: [u16; 4] = [200, 201, 404, 409];

struct ClientMetrics {
    requests: BoundedFamily<3, Counter>,
    durations: BoundedFamily<2, AtomicHistogram>,
    request_sizes: BoundedFamily<2, AtomicHistogram>,
    response_sizes: BoundedFamily<2, AtomicHistogram>,
    missing_san: Counter,
    insecure_sha1: Counter,
}

static METRICS: LazyLock<ClientMetrics> = LazyLock::new(|| {
    let place = ["verb", "host"];
    ClientMetrics {
        requests: BoundedFamily::new(
            "rest_client_requests",
            "Number of HTTP requests, partitioned by status code, method, and host",
            ["code", "method", "host"],
            Counter::default,
        ),
        durations: BoundedFamily::new(
            "rest_client_request_duration_seconds",
            "Request latency in seconds, broken down by verb and host",
            place,
            || AtomicHistogram::new(LATENCY_BUCKETS, MICROSECOND_SCALE),
        ),
        request_sizes: BoundedFamily::new(
            "rest_client_request_size_bytes",
            "Request size in bytes, broken down by verb and host",
            place,
            || AtomicHistogram::new(SIZE_BUCKETS, UNIT_SCALE),
        ),
        response_sizes: BoundedFamily::new(
            "rest_client_response_size_bytes",
            "Response size in bytes, broken down by verb and host",
            place,
            || AtomicHistogram::new(SIZE_BUCKETS, UNIT_SCALE),
        ),
        missing_san: Counter::default(),
        insecure_sha1: Counter::default(),
    }
});

/// Records a call with a request body of `sent` bytes. `response` holds the status and body size, if
/// a response arrived.
#[expect(clippy::cast_precision_loss, reason = "sizes are sorted into classes")]
pub(super) fn record_request(
    method: &str,
    host: &str,
    sent: usize,
    elapsed: Duration,
    response: Option<(StatusCode, usize)>,
) {
    record_client_request(method, host, elapsed, response.map(|(status, _)| status));
    METRICS.request_sizes.with_label_values([method, host]).observe(sent as f64);
    if let Some((_, size)) = response {
        METRICS.response_sizes.with_label_values([method, host]).observe(size as f64);
    }
}

/// Records the outcome and latency of a request. `status` is `None` if no response arrived.
fn record_client_request(method: &str, host: &str, elapsed: Duration, status: Option<StatusCode>) {
    let code = status.as_ref().map_or("<error>", StatusCode::as_str);
    METRICS.requests.with_label_values([code, method, host]).inc();
    METRICS.durations.with_label_values([method, host]).observe(elapsed.as_secs_f64());
}

/// Records one client's requests. It caches the common series, so that recording takes no lock and does not allocate.
#[derive(Debug)]
pub struct ClientRequestRecorder {
    host: String,
    methods: [MethodSeries; CACHED_METHODS.len()],
}

#[derive(Debug, Default)]
struct MethodSeries {
    duration: OnceLock<Arc<AtomicHistogram>>,
    requests: [OnceLock<Arc<Counter>>; CACHED_CODES.len()],
}

impl ClientRequestRecorder {
    /// Creates a recorder whose series have the label `host`.
    pub fn new(host: &str) -> Self {
        Self { host: host.to_owned(), methods: Default::default() }
    }

    /// Records the outcome and latency of a request. `status` is `None` if no response arrived.
    pub fn record(&self, method: &Method, elapsed: Duration, status: Option<StatusCode>) {
        let method = method.as_str();
        let host = self.host.as_str();
        let row = CACHED_METHODS.iter().position(|cached| *cached == method);
        let column = status.and_then(|status| CACHED_CODES.iter().position(|code| status == *code));
        let (Some(row), Some(column), Some(status)) = (row, column, status) else {
            return record_client_request(method, host, elapsed, status);
        };
        let MethodSeries { duration, requests } = &self.methods[row];
        requests[column]
            .get_or_init(|| METRICS.requests.with_label_values([status.as_str(), method, host]))
            .inc();
        duration
            .get_or_init(|| METRICS.durations.with_label_values([method, host]))
            .observe(elapsed.as_secs_f64());
    }
}

/// Counts a TLS failure caused by a deprecated kind of certificate: one without SANs, or one signed with SHA-1.
pub(super) fn record_tls_error(error: &io::Error) {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    let Some(rustls::Error::InvalidCertificate(cause)) = cause else { return };
    match cause {
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            METRICS.missing_san.inc();
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. }
            if is_sha1(signature_algorithm_id) =>
        {
            METRICS.insecure_sha1.inc();
        }
        _ => {}
    }
}

/// Whether a DER `AlgorithmIdentifier` contains the OID of a SHA-1 signature.
fn is_sha1(algorithm_id: &[u8]) -> bool {
    SHA1_SIGNATURE_OIDS.iter().any(|oid| algorithm_id.windows(oid.len()).any(|part| part == *oid))
}

/// The Prometheus collector for the `rest_client_*` metrics.
#[derive(Debug)]
pub(crate) struct RestClientCollector;

impl Collector for RestClientCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let metrics = &*METRICS;
        metrics.requests.encode(&mut encoder)?;
        for family in [&metrics.durations, &metrics.request_sizes, &metrics.response_sizes] {
            family.encode(&mut encoder)?;
        }
        Ok(())
    }
}

/// The Prometheus collector for the webhook certificates that were refused as deprecated.
#[derive(Debug)]
pub(crate) struct WebhookCertificateCollector;

impl Collector for WebhookCertificateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let missing_san = encoder.encode_descriptor(
            "apiserver_webhooks_x509_missing_san",
            "Connections to webhooks that failed since their certificate has no SAN extension",
            None,
            MetricType::Counter,
        )?;
        METRICS.missing_san.encode(missing_san)?;

        let insecure_sha1 = encoder.encode_descriptor(
            "apiserver_webhooks_x509_insecure_sha1",
            "Connections to webhooks that failed since their certificate has a SHA-1 signature",
            None,
            MetricType::Counter,
        )?;
        METRICS.insecure_sha1.encode(insecure_sha1)
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::ServerName;

    use super::*;

    #[test]
    fn client_requests_are_counted_with_and_without_cached_series() {
        let recorder = ClientRequestRecorder::new("recorder.test");
        let requests = [
            (Method::GET, 200),
            (Method::GET, 404),
            (Method::PUT, 200),
            (Method::GET, 503),
            (Method::HEAD, 200),
        ];
        for (method, code) in requests {
            let status = StatusCode::from_u16(code).unwrap();
            (0..2).for_each(|_| recorder.record(&method, Duration::ZERO, Some(status)));
            let series =
                METRICS.requests.with_label_values([status.as_str(), method.as_str(), "recorder.test"]);
            assert_eq!(series.get(), 2, "{method} {code}");
        }
    }

    #[test]
    fn metrics_count_missing_san_and_sha1_certificates() {
        let failed = |cause| record_tls_error(&io::Error::other(rustls::Error::InvalidCertificate(cause)));
        let expected = || ServerName::try_from("a").unwrap();
        let name_mismatch =
            |presented| CertificateError::NotValidForNameContext { expected: expected(), presented };
        let signed = |id: &[u8]| CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: id.to_vec(),
            supported_algorithms: Vec::new(),
        };
        failed(name_mismatch(vec!["b".to_owned()]));
        failed(signed(b"\x06\x01\x2a"));
        failed(CertificateError::Expired);
        assert_eq!((METRICS.missing_san.get(), METRICS.insecure_sha1.get()), (0, 0));
        failed(name_mismatch(Vec::new()));
        failed(signed(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x05\x05\x00"));
        assert_eq!((METRICS.missing_san.get(), METRICS.insecure_sha1.get()), (1, 1));
    }
}
