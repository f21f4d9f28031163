//! Metrics of certificate rotation. They are kept per process, because a node's identity exists before its kubelet
//! and is run separately.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kube_shared_telemetry::prometheus::MetricType::{Counter, Gauge};
use kube_shared_telemetry::prometheus::TextEncoder;
use parking_lot::Mutex;

use super::request::CertificateKind;

/// The certificates that this process is rotating.
static ROTATIONS: Mutex<BTreeMap<RotationKey, RotationState>> = Mutex::new(BTreeMap::new());

/// Identifies a certificate by its node and the names of its metrics.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RotationKey {
    node: String,
    ttl_metric: &'static str,
    errors_metric: &'static str,
}

#[derive(Default)]
struct RotationState {
    not_after: Option<Timestamp>,
    errors: u64,
}

/// The series of one certificate. Dropping it removes them.
pub(super) struct RotationMetrics(RotationKey);

impl RotationMetrics {
    pub(super) fn new(node: &str, kind: CertificateKind) -> Self {
        let node = node.to_owned();
        Self(match kind {
            CertificateKind::Client => RotationKey {
                node,
                ttl_metric: "kubelet_certificate_manager_client_ttl_seconds",
                errors_metric: "kubelet_certificate_manager_client_expiration_renew_errors",
            },
            CertificateKind::Serving => RotationKey {
                node,
                ttl_metric: "kubelet_certificate_manager_server_ttl_seconds",
                errors_metric: "kubelet_server_expiration_renew_errors",
            },
        })
    }

    pub(super) fn set_expiry(&self, not_after: Timestamp) {
        ROTATIONS.lock().entry(self.0.clone()).or_default().not_after = Some(not_after);
    }

    pub(super) fn count_error(&self) {
        ROTATIONS.lock().entry(self.0.clone()).or_default().errors += 1;
    }
}

impl Drop for RotationMetrics {
    fn drop(&mut self) {
        ROTATIONS.lock().remove(&self.0);
    }
}

/// Renders the metrics of the certificates that are rotated for `node`.
pub(crate) fn render(text: &mut TextEncoder, node: &str, now: Timestamp) {
    for (key, state) in ROTATIONS.lock().iter().filter(|(key, _)| key.node == node) {
        let seconds = state.not_after.map(|end| end.duration_since(now).as_secs().to_string());
        let help = "[ALPHA] Seconds until the certificate expires; +Inf without a certificate";
        text.single(key.ttl_metric, Gauge, help, seconds.as_deref().unwrap_or("+Inf"));

        let help = "[ALPHA] Failed attempts to renew the certificate";
        text.single(key.errors_metric, Counter, help, state.errors);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_metrics_report_lifetime_and_errors_while_rotation_runs() {
        let node = "rotation-metrics";
        let now = Timestamp::UNIX_EPOCH;
        let page = || TextEncoder::render(|text| render(text, node, now));
        let metrics = RotationMetrics::new(node, CertificateKind::Serving);
        metrics.count_error();
        assert!(page().contains("\nkubelet_certificate_manager_server_ttl_seconds +Inf\n"));
        metrics.set_expiry(Timestamp::from_second(90).unwrap());
        assert!(page().contains("\nkubelet_certificate_manager_server_ttl_seconds 90\n"));
        assert!(page().contains("\nkubelet_server_expiration_renew_errors 1\n"));
        drop(metrics);
        assert_eq!(page(), "");
    }
}
