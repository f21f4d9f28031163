//! Reports maintenance warnings as logs and Events, and exports certificate and backup metrics.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube_cluster_backup::BackupFileName;
use kube_cluster_compose::certificates::CertificateFile;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::health::{Endpoint, Health};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::{MachineConfig, pki};

const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
pub(super) struct MaintenanceReporter(Arc<MachineConfig>);

impl MaintenanceReporter {
    pub(super) fn new(machine: &MachineConfig) -> Self {
        Self(Arc::new(machine.clone()))
    }

    /// Logs a warning. On a control plane node, also records it as an Event for the Node.
    pub(super) async fn warn(&self, reason: &str, message: &str) {
        tracing::warn!("{message}");
        if self.0.data_dir.join("pki/ca.crt").exists()
            && let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, self.record(reason, message)).await
        {
            tracing::debug!(%error, "failed to record an Event");
        }
    }

    async fn record(&self, reason: &str, message: &str) -> Result<bool, Failure> {
        let admin = pki::admin_client(&self.0, &self.0.kubeconfigs_server()).await?;
        let (node, now) = (self.0.node_name(), Timestamp::now().strftime("%FT%TZ").to_string());
        let event = json!({"metadata": {"generateName": format!("{node}.")}, "type": "Warning", "reason": reason,
            "message": message, "involvedObject": {"kind": "Node", "name": node, "uid": node}, "count": 1,
            "source": {"component": "cluster", "host": node}, "firstTimestamp": now, "lastTimestamp": now});
        objects::create(&objects::namespaced::<Event>(&admin, "default"), event).await
    }

    pub(super) async fn serve(&self) -> Infallible {
        let mut metrics = Registry::default();
        metrics.register_collector(Box::new(self.clone()));
        let health = Health { ready: Vec::new(), metrics: Arc::new(metrics), config: None, gate: None };
        let endpoint = Endpoint { address: self.0.maintenance.metrics_address(), identity: None };
        health.serve_if_free(endpoint, CancellationToken::new()).await;
        std::future::pending().await
    }
}

impl Collector for MaintenanceReporter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let dir = &self.0.data_dir;
        let (name, help) = ("cluster_certificate_expiration_timestamp_seconds", "When a certificate expires");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for file in CertificateFile::all(dir) {
            let labels = [("file", file.path.display().to_string())];
            let end = file.certificate.map_or(0, |certificate| certificate.not_after.as_second());
            ConstGauge::new(end).encode(family.encode_family(&labels)?)?;
        }
        let Some(last) = BackupFileName::in_folder(&self.0.maintenance.backup_dir(dir)).pop() else {
            return Ok(());
        };
        let (name, help) =
            ("cluster_backup_last_success_timestamp_seconds", "When the newest backup was taken");
        ConstGauge::new(last.created.as_second()).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Gauge,
        )?)
    }
}
