//! Serves a machine's health, and the facts that alerts need, as Prometheus metrics.

use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use kube_cluster_programs::health::{Endpoint, Health};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

use super::facts::{FileFacts, StoreFacts};
use super::{HealthBoard, Reason, observe};
use crate::resolve::specs::HealthSpec;

/// The metrics of one machine. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct HealthMetrics {
    spec: Arc<HealthSpec>,
    board: HealthBoard,
    store: Arc<Mutex<Option<StoreFacts>>>,
}

impl HealthMetrics {
    pub(super) fn new(spec: &HealthSpec, board: &HealthBoard) -> Self {
        Self { spec: Arc::new(spec.clone()), board: board.clone(), store: Arc::default() }
    }

    pub(super) fn set_store(&self, facts: Option<StoreFacts>) {
        *self.store.lock() = facts;
    }

    pub(super) async fn serve(&self, address: SocketAddr) -> Infallible {
        let mut metrics = Registry::default();
        metrics.register_collector(Box::new(self.clone()));

        let health = Health { ready: Vec::new(), metrics: Arc::new(metrics), config: None, gate: None };
        health.serve_if_free(Endpoint { address, identity: None }, CancellationToken::new()).await;

        // The machine keeps running without metrics if their port is taken.
        std::future::pending().await
    }

    fn encode_conditions(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let health = self.board.announced();
        let help = "The build that this machine runs; always 1";
        let mut family = encoder.encode_descriptor("cluster_build_info", help, None, MetricType::Gauge)?;
        ConstGauge::new(1_i64).encode(family.encode_family(&[("build", health.build.as_str())])?)?;

        let help = "1 while the machine has this fault, else 0";
        let mut family =
            encoder.encode_descriptor("cluster_health_condition", help, None, MetricType::Gauge)?;
        for reason in Reason::ALL.iter().filter(|reason| reason.is_monitored()) {
            let row = reason.row();
            let holds = health.conditions.iter().any(|condition| condition.is(*reason));
            let labels = [("part", row.part.name()), ("reason", row.name), ("severity", row.severity.name())];
            ConstGauge::new(i64::from(holds)).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn encode_store(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let Some(store) = self.store.lock().clone() else { return Ok(()) };
        let size = i64::try_from(store.size_bytes).unwrap_or(i64::MAX);
        let quota = i64::try_from(store.quota_bytes).unwrap_or(i64::MAX);

        let help = "The bytes that count against the store's quota";
        encode_gauge(encoder, "cluster_store_size_bytes", help, size)?;
        encode_gauge(encoder, "cluster_store_quota_bytes", "The store's quota", quota)
    }
}

impl Collector for HealthMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_conditions(&mut encoder)?;
        self.encode_store(&mut encoder)?;
        encode_files(&mut encoder, observe::files(&self.spec))
    }
}

fn encode_files(encoder: &mut DescriptorEncoder<'_>, files: FileFacts) -> fmt::Result {
    let name = "cluster_certificate_expiration_timestamp_seconds";
    let help = "When a certificate expires";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for file in files.certificates {
        let labels = [("file", file.path.display().to_string())];
        let end = file.certificate.map_or(0, |certificate| certificate.not_after.as_second());
        ConstGauge::new(end).encode(family.encode_family(&labels)?)?;
    }

    let Some(backups) = files.backups else { return Ok(()) };
    let last = backups.last.map(|last| last.created.as_second());
    let help = "When the newest backup was taken, or 0";
    encode_gauge(encoder, "cluster_backup_last_success_timestamp_seconds", help, last.unwrap_or(0))?;

    let help = "The interval of scheduled backups, or 0 if they are disabled";
    encode_gauge(encoder, "cluster_backup_interval_seconds", help, backups.interval.as_secs())
}

fn encode_gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: i64) -> fmt::Result {
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}
