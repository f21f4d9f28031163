//! What is counted of calls, under the names of upstream's client. It is counted for the whole process, as its memory is: of several servers
//! in one, each shows the calls of all.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use http::StatusCode;
use kube_api_storage::metrics::family::Family;
use kube_api_storage::metrics::spread::{MICRO, Spread, WHOLE};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use rustls::CertificateError;

/// In seconds and in bytes, as upstream divides them.
const SECONDS: &[f64] = &[0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];
const BYTES: &[f64] = &[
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
/// SHA-1 with RSA and with ECDSA, as certificates name them.
const SHA1: [&[u8]; 2] =
    [&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x05], &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x01]];

struct Counts {
    requests: Family<3, Counter>,
    durations: Family<2, Spread>,
    sent: Family<2, Spread>,
    received: Family<2, Spread>,
    nameless: Counter,
    weak: Counter,
}

static COUNTS: LazyLock<Counts> = LazyLock::new(|| {
    let place = ["verb", "host"];
    Counts {
        requests: Family::new(
            "rest_client_requests",
            "Number of HTTP requests, partitioned by status code, method, and host",
            ["code", "method", "host"],
            Counter::default,
        ),
        durations: Family::new(
            "rest_client_request_duration_seconds",
            "Request latency in seconds, broken down by verb and host",
            place,
            || Spread::new(SECONDS, MICRO),
        ),
        sent: Family::new(
            "rest_client_request_size_bytes",
            "Request size in bytes, broken down by verb and host",
            place,
            || Spread::new(BYTES, WHOLE),
        ),
        received: Family::new(
            "rest_client_response_size_bytes",
            "Response size in bytes, broken down by verb and host",
            place,
            || Spread::new(BYTES, WHOLE),
        ),
        nameless: Counter::default(),
        weak: Counter::default(),
    }
});

/// Counts a call that sent so many bytes: its answer has a status and a size, if there was one.
#[expect(clippy::cast_precision_loss, reason = "sizes are sorted into classes")]
pub(super) fn count(
    (method, host): (&str, &str),
    sent: usize,
    took: Duration,
    answer: Option<(StatusCode, usize)>,
) {
    let code = answer.map_or_else(|| "<error>".to_owned(), |(code, _)| code.as_u16().to_string());
    COUNTS.requests.of([&code, method, host]).inc();
    COUNTS.durations.of([method, host]).observe(took.as_secs_f64());
    COUNTS.sent.of([method, host]).observe(sent as f64);
    if let Some((_, size)) = answer {
        COUNTS.received.of([method, host]).observe(size as f64);
    }
}

/// Counts a connection that failed for a certificate of a kind that was good once: without names, or signed by way of SHA-1.
pub(super) fn refused(error: &io::Error) {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    let Some(rustls::Error::InvalidCertificate(cause)) = cause else { return };
    match cause {
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            COUNTS.nameless.inc();
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. } => {
            let is = |known: &&[u8]| signature_algorithm_id.windows(known.len()).any(|part| part == *known);
            if SHA1.iter().any(is) {
                COUNTS.weak.inc();
            }
        }
        _ => {}
    }
}

/// Shows what was counted.
#[derive(Debug)]
pub(crate) struct Calls;

impl Collector for Calls {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let counts = &*COUNTS;
        counts.requests.encode(&mut encoder)?;
        for family in [&counts.durations, &counts.sent, &counts.received] {
            family.encode(&mut encoder)?;
        }
        for (name, help, counter) in [
            (
                "apiserver_webhooks_x509_missing_san",
                "Connections to webhooks that failed since their certificate has no SAN extension",
                &counts.nameless,
            ),
            (
                "apiserver_webhooks_x509_insecure_sha1",
                "Connections to webhooks that failed since their certificate has a SHA-1 signature",
                &counts.weak,
            ),
        ] {
            counter.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::ServerName;

    use super::*;

    #[test]
    fn certificates_of_old_kinds_are_counted() {
        let failed = |cause| refused(&io::Error::other(rustls::Error::InvalidCertificate(cause)));
        let expected = || ServerName::try_from("a").unwrap();
        let unfit = |presented| CertificateError::NotValidForNameContext { expected: expected(), presented };
        let signed = |id: &[u8]| CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: id.to_vec(),
            supported_algorithms: Vec::new(),
        };
        failed(unfit(vec!["b".to_owned()]));
        failed(signed(b"\x06\x01\x2a"));
        failed(CertificateError::Expired);
        assert_eq!((COUNTS.nameless.get(), COUNTS.weak.get()), (0, 0));
        failed(unfit(Vec::new()));
        failed(signed(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x05\x05\x00"));
        assert_eq!((COUNTS.nameless.get(), COUNTS.weak.get()), (1, 1));
    }
}
