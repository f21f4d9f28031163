//! Renders the server's `/metrics` page.

use kube_shared_telemetry::prometheus::MetricType::{self, Counter, Gauge};
use kube_shared_telemetry::prometheus::{Histogram, TextEncoder, encode_process_metrics, open_fds};
use rustix::process::{Resource, getrlimit};

use super::super::etcd_server::{EtcdServer, VERSION};
use super::EtcdServerMetrics;

impl EtcdServer {
    /// Renders the response body of `/metrics`.
    pub(in super::super) async fn render_metrics(&self) -> String {
        let mut encoder = TextEncoder::default();
        self.encode_status_metrics(&mut encoder).await;
        self.metrics.encode(&mut encoder);
        self.encode_disk_metrics(&mut encoder);
        #[cfg(feature = "raft")]
        if let Some(peers) = &self.config.peers {
            encode_peer_metrics(&mut encoder, peers);
        }
        self.metrics.calls.encode(&mut encoder);
        encode_process_metrics(&mut encoder);
        encoder.single("os_fd_limit", Gauge, "", getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX));
        encoder.single("os_fd_used", Gauge, "", open_fds());
        encoder.finish()
    }

    /// Encodes the store's status and its Raft status.
    async fn encode_status_metrics(&self, encoder: &mut TextEncoder) {
        // Values that cannot be read are reported as 0, so that the rest of the page is still served.
        let status = self.store.status().await.unwrap_or_default();
        let view = self.group.raft_view(status.revision);
        let member_id = self.group.header_fields().member;
        let has_leader = status.failure.is_none() && view.leader.is_some();
        let quota = self.quota(&status);
        let auth = self.auth.revision().await.unwrap_or(0);
        for (kind, name, value) in [
            (Gauge, "etcd_server_has_leader", u64::from(has_leader)),
            (Gauge, "etcd_server_is_leader", u64::from(has_leader && view.leader == Some(member_id))),
            (Gauge, "etcd_server_is_learner", u64::from(view.is_learner)),
            (Gauge, "etcd_server_proposals_committed_total", view.committed),
            (Gauge, "etcd_server_proposals_applied_total", view.applied),
            (Counter, "etcd_server_heartbeat_send_failures_total", view.late_heartbeats),
            (Gauge, "etcd_server_quota_backend_bytes", quota.limit),
            (Gauge, "etcd_mvcc_db_total_size_in_bytes", self.db_size(&status)),
            (Gauge, "etcd_mvcc_db_total_size_in_use_in_bytes", quota.used),
            (Gauge, "etcd_debugging_mvcc_keys_total", status.keys),
            (Gauge, "etcd_debugging_mvcc_current_revision", status.revision.cast_unsigned()),
            (Gauge, "etcd_debugging_mvcc_compact_revision", status.compacted.cast_unsigned()),
            (Gauge, "etcd_debugging_auth_revision", auth),
        ] {
            encoder.single(name, kind, "", value);
        }
        encoder.family("etcd_server_version", Gauge, "");
        encoder.sample(&[("server_version", VERSION)], 1);
        encoder.family("etcd_cluster_version", Gauge, "");
        encoder.sample(&[("cluster_version", "3.5")], 1);
        encoder.family("etcd_server_id", Gauge, "");
        encoder.sample(&[("server_id", format!("{member_id:x}").as_str())], 1);
    }

    fn encode_disk_metrics(&self, encoder: &mut TextEncoder) {
        let Some(disk) = &self.config.disk else { return };
        // One storage engine commit corresponds to both etcd's WAL fsync and its backend commit, so both
        // metrics use the same histogram.
        encode_histogram(encoder, "etcd_disk_wal_fsync_duration_seconds", &disk.commits);
        encode_histogram(encoder, "etcd_disk_backend_commit_duration_seconds", &disk.commits);
        encoder.single("etcd_disk_wal_write_bytes_total", Gauge, "", disk.written.get());
    }
}

#[cfg(feature = "raft")]
fn encode_peer_metrics(encoder: &mut TextEncoder, peers: &crate::raft::peer::PeerMetrics) {
    let links = peers.links();
    let links: Vec<_> = links.iter().map(|(id, link)| (format!("{id:x}"), link)).collect();

    encoder.family("etcd_network_peer_sent_bytes_total", Counter, "");
    for (id, link) in &links {
        encoder.sample(&[("To", id.as_str())], link.sent.get());
    }

    encoder.family("etcd_network_peer_received_bytes_total", Counter, "");
    for (id, link) in &links {
        encoder.sample(&[("From", id.as_str())], link.received.get());
    }

    encoder.family("etcd_network_peer_sent_failures_total", Counter, "");
    for (id, link) in &links {
        encoder.sample(&[("To", id.as_str())], link.connection_failures.get());
    }

    encoder.family("etcd_network_peer_round_trip_time_seconds", MetricType::Histogram, "");
    for (id, link) in &links {
        encoder.histogram(&[("To", id.as_str())], &link.round_trips);
    }
}

impl EtcdServerMetrics {
    fn encode(&self, encoder: &mut TextEncoder) {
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
            encoder.single(name, Counter, "", count.get());
        }
        for (name, gauge) in [
            ("etcd_server_proposals_pending", &self.pending),
            ("etcd_disk_defrag_inflight", &self.defragmenting),
            ("etcd_debugging_mvcc_watch_stream_total", &self.watch_streams),
            ("etcd_debugging_mvcc_watcher_total", &self.watchers),
            ("etcd_debugging_mvcc_slow_watcher_total", &self.slow_watchers),
        ] {
            encoder.single(name, Gauge, "", gauge.get());
        }
        encoder.single("etcd_debugging_mvcc_db_compaction_last", Gauge, "", self.compacted_at.get());
        encode_histogram(
            encoder,
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            &self.compactions,
        );
        encode_histogram(encoder, "etcd_debugging_lease_ttl_total", &self.lease_ttls);
        encode_histogram(encoder, "etcd_disk_backend_snapshot_duration_seconds", &self.snapshots);
        encode_histogram(encoder, "etcd_disk_backend_defrag_duration_seconds", &self.defragmentations);
        encode_histogram(encoder, "etcd_mvcc_hash_duration_seconds", &self.hashes);
        encode_histogram(encoder, "etcd_mvcc_hash_rev_duration_seconds", &self.revision_hashes);
    }
}

fn encode_histogram(encoder: &mut TextEncoder, name: &'static str, histogram: &Histogram) {
    encoder.family(name, MetricType::Histogram, "");
    encoder.histogram(&[], histogram);
}
