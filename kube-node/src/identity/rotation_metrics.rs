//! Metrics of certificate rotation. They are kept per process, because a node's identity exists before its kubelet
//! and is run separately.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kube_shared_telemetry::prometheus::MetricType::{Counter, Gauge};
use kube_shared_telemetry::prometheus::TextEncoder;
use parking_lot::Mutex;

use super::request::CertificateKind;

/// The names of the lifetime gauge and of the error counter.
type MetricNames = [&'static str; 2];

/// The certificates that are being rotated, by node name.
static ROTATIONS: Mutex<BTreeMap<(String, MetricNames), RotationState>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct RotationState {
    not_after: Option<Timestamp>,
    errors: u64,
}

/// The series of one certificate. Dropping it removes them.
pub(super) struct RotationMetrics((String, MetricNames));

impl RotationMetrics {
    pub(super) fn new(node: &str, kind: CertificateKind) -> Self {
        let names = match kind {
            CertificateKind::Client => [
                "kubelet_certificate_manager_client_ttl_seconds",
                "kubelet_certificate_manager_client_expiration_renew_errors",
            ],
            CertificateKind::Serving => {
                ["kubelet_certificate_manager_server_ttl_seconds", "kubelet_server_expiration_renew_errors"]
            }
        };
        Self((node.to_owned(), names))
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
    for ((_, [lifetime, errors]), state) in ROTATIONS.lock().iter().filter(|((name, _), _)| name == node) {
        let seconds = state.not_after.map(|end| end.duration_since(now).as_secs().to_string());
        let help = "[ALPHA] Seconds until the certificate expires; +Inf without a certificate";
        text.single(lifetime, Gauge, help, seconds.as_deref().unwrap_or("+Inf"));
        text.single(errors, Counter, "[ALPHA] Failed attempts to renew the certificate", state.errors);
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
