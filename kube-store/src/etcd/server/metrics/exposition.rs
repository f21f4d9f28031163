//! Encodes metrics in the Prometheus text exposition format.

use std::fmt::{Display, Write};

use super::super::etcd_server::{EtcdServer, VERSION};
use super::EtcdServerMetrics;
use super::process;
use crate::metric_types::Histogram;

/// Builds the Prometheus text output, one metric family at a time.
#[derive(Debug, Default)]
pub(super) struct MetricsEncoder {
    text: String,
    family: &'static str,
}

// The results of `writeln!` are ignored, because writing to a `String` cannot fail.
impl MetricsEncoder {
    /// Starts a metric family by writing its `# TYPE` line.
    pub(super) fn family(&mut self, name: &'static str, kind: &str) {
        self.family = name;
        let _ = writeln!(self.text, "# TYPE {name} {kind}");
    }

    /// Writes a sample of the current family, with `suffix` appended to its name.
    pub(super) fn sample(&mut self, suffix: &str, labels: &str, value: impl Display) {
        let _ = match labels {
            "" => writeln!(self.text, "{}{suffix} {value}", self.family),
            _ => writeln!(self.text, "{}{suffix}{{{labels}}} {value}", self.family),
        };
    }

    /// Writes a histogram's buckets, sum and count for the current family.
    pub(super) fn histogram(&mut self, labels: &str, histogram: &Histogram) {
        let comma = if labels.is_empty() { "" } else { "," };
        let mut count = 0;
        for (bound, up_to) in histogram.buckets() {
            let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".into() };
            self.sample("_bucket", &format!("{labels}{comma}le=\"{bound}\""), up_to);
            count = up_to;
        }
        self.sample("_sum", labels, histogram.sum());
        self.sample("_count", labels, count);
    }

    /// Writes a metric family with a single unlabelled sample.
    pub(super) fn single(&mut self, name: &'static str, kind: &str, value: impl Display) {
        self.family(name, kind);
        self.sample("", "", value);
    }

    fn histogram_family(&mut self, name: &'static str, histogram: &Histogram) {
        self.family(name, "histogram");
        self.histogram("", histogram);
    }

    pub(super) fn finish(self) -> String {
        self.text
    }
}

impl EtcdServer {
    /// Renders the response body of `/metrics`.
    pub(in super::super) async fn render_metrics(&self) -> String {
        let mut encoder = MetricsEncoder::default();
        self.encode_status_metrics(&mut encoder).await;
        self.metrics.encode(&mut encoder);
        self.encode_disk_metrics(&mut encoder);
        #[cfg(feature = "raft")]
        if let Some(peers) = &self.config.peers {
            encode_peer_metrics(&mut encoder, peers);
        }
        self.metrics.calls.encode(&mut encoder);
        process::encode(&mut encoder);
        encoder.finish()
    }

    /// Encodes the store's status and its Raft status.
    async fn encode_status_metrics(&self, encoder: &mut MetricsEncoder) {
        let status = self.store.status().await.unwrap_or_default();
        let view = self.group.raft_view(status.revision);
        let member_id = self.group.header_fields().member;
        let has_leader = status.failure.is_none() && view.leader != 0;
        let auth = self.auth.revision().await.unwrap_or(0);
        for (kind, name, value) in [
            ("gauge", "etcd_server_has_leader", u64::from(has_leader)),
            ("gauge", "etcd_server_is_leader", u64::from(has_leader && view.leader == member_id)),
            ("gauge", "etcd_server_is_learner", u64::from(view.is_learner)),
            ("gauge", "etcd_server_proposals_committed_total", view.committed),
            ("gauge", "etcd_server_proposals_applied_total", view.applied),
            ("counter", "etcd_server_heartbeat_send_failures_total", view.late_heartbeats),
            ("gauge", "etcd_server_quota_backend_bytes", self.config.quota_bytes),
            ("gauge", "etcd_mvcc_db_total_size_in_bytes", self.db_size(&status)),
            ("gauge", "etcd_mvcc_db_total_size_in_use_in_bytes", status.bytes),
            ("gauge", "etcd_debugging_mvcc_keys_total", status.keys),
            ("gauge", "etcd_debugging_mvcc_current_revision", status.revision.cast_unsigned()),
            ("gauge", "etcd_debugging_mvcc_compact_revision", status.compacted.cast_unsigned()),
            ("gauge", "etcd_debugging_auth_revision", auth),
        ] {
            encoder.single(name, kind, value);
        }
        encoder.family("etcd_server_version", "gauge");
        encoder.sample("", &format!("server_version=\"{VERSION}\""), 1);
        encoder.family("etcd_cluster_version", "gauge");
        encoder.sample("", "cluster_version=\"3.5\"", 1);
        encoder.family("etcd_server_id", "gauge");
        encoder.sample("", &format!("server_id=\"{member_id:x}\""), 1);
    }

    fn encode_disk_metrics(&self, encoder: &mut MetricsEncoder) {
        let Some(disk) = &self.config.disk else { return };
        // One storage engine commit corresponds to both etcd's WAL fsync and its backend commit, so both
        // metrics use the same histogram.
        encoder.histogram_family("etcd_disk_wal_fsync_duration_seconds", &disk.commits);
        encoder.histogram_family("etcd_disk_backend_commit_duration_seconds", &disk.commits);
        encoder.single("etcd_disk_wal_write_bytes_total", "gauge", disk.written.get());
    }
}

#[cfg(feature = "raft")]
fn encode_peer_metrics(encoder: &mut MetricsEncoder, peers: &crate::raft::PeerMetrics) {
    let links = peers.links();
    encoder.family("etcd_network_peer_sent_bytes_total", "counter");
    links.iter().for_each(|(id, link)| encoder.sample("", &format!("To=\"{id:x}\""), link.sent.get()));
    encoder.family("etcd_network_peer_received_bytes_total", "counter");
    links.iter().for_each(|(id, link)| encoder.sample("", &format!("From=\"{id:x}\""), link.received.get()));
    encoder.family("etcd_network_peer_sent_failures_total", "counter");
    links
        .iter()
        .for_each(|(id, link)| encoder.sample("", &format!("To=\"{id:x}\""), link.connection_failures.get()));
    encoder.family("etcd_network_peer_round_trip_time_seconds", "histogram");
    links.iter().for_each(|(id, link)| encoder.histogram(&format!("To=\"{id:x}\""), &link.round_trips));
}

impl EtcdServerMetrics {
    fn encode(&self, encoder: &mut MetricsEncoder) {
        for (name, count) in [
            ("etcd_server_leader_changes_seen_total", &self.leader_changes),
            ("etcd_server_proposals_failed_total", &self.failed),
            ("etcd_server_slow_apply_total", &self.slow),
            ("etcd_server_read_indexes_failed_total", &self.reads_failed),
            ("etcd_server_learner_promote_successes", &self.promoted),
            ("etcd_server_health_success", &self.healthy),
            ("etcd_server_health_failures", &self.unhealthy),
            ("etcd_network_client_grpc_received_bytes_total", &self.traffic.received),
            ("etcd_network_client_grpc_sent_bytes_total", &self.traffic.sent),
            ("etcd_mvcc_put_total", &self.puts),
            ("etcd_mvcc_delete_total", &self.deletes),
            ("etcd_mvcc_range_total", &self.ranges),
            ("etcd_mvcc_txn_total", &self.txns),
            ("etcd_debugging_mvcc_events_total", &self.events),
            ("etcd_debugging_lease_granted_total", &self.leases_granted),
            ("etcd_debugging_lease_renewed_total", &self.leases_renewed),
            ("etcd_debugging_lease_revoked_total", &self.leases_revoked),
        ] {
            encoder.single(name, "counter", count.get());
        }
        for (name, gauge) in [
            ("etcd_server_proposals_pending", &self.pending),
            ("etcd_disk_defrag_inflight", &self.defragmenting),
            ("etcd_debugging_mvcc_watch_stream_total", &self.watch_streams),
            ("etcd_debugging_mvcc_watcher_total", &self.watchers),
            ("etcd_debugging_mvcc_slow_watcher_total", &self.slow_watchers),
        ] {
            encoder.single(name, "gauge", gauge.get());
        }
        encoder.single("etcd_debugging_mvcc_db_compaction_last", "gauge", self.compacted_at.get());
        encoder.histogram_family(
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            &self.compactions,
        );
        encoder.histogram_family("etcd_debugging_lease_ttl_total", &self.lease_ttls);
        encoder.histogram_family("etcd_disk_backend_snapshot_duration_seconds", &self.snapshots);
        encoder.histogram_family("etcd_disk_backend_defrag_duration_seconds", &self.defragmentations);
        encoder.histogram_family("etcd_mvcc_hash_duration_seconds", &self.hashes);
        encoder.histogram_family("etcd_mvcc_hash_rev_duration_seconds", &self.revision_hashes);
    }
}
