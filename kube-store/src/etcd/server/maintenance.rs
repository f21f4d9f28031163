//! etcd's `Maintenance` gRPC service: status, hashes, snapshots, alarms and defragmentation.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use ring::digest::{Context, SHA256};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, async_trait};

use super::convert;
use super::etcd_server::{EtcdServer, RpcResult, VERSION};
use super::group::ResponseHeaderFields;
use super::history::{History, MvccHistorySnapshot, OMIT_HISTORY_KEY};
use super::metrics::GaugeGuard;
use crate::blocking::BlockingThread;
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::{Error, Revision};
use pb::downgrade_request::DowngradeAction;

/// The number of snapshot bytes per response message.
const SNAPSHOT_CHUNK_BYTES: usize = 32 << 10;

/// The number of snapshot responses buffered for the client.
const SNAPSHOT_QUEUE_LEN: usize = 8;

type SnapshotChunk = Result<pb::SnapshotResponse, Status>;

impl EtcdServer {
    /// Reads the MVCC history up to `revision`, or up to the current revision if `None`.
    async fn history(&self, revision: Option<Revision>) -> Result<MvccHistorySnapshot, Status> {
        MvccHistorySnapshot::read(&*self.store, revision).await.map_err(convert::status)
    }

    /// Validates the revision of a `HashKV` request. Returns `None` if it asks for the current revision.
    async fn check_hash_revision(&self, revision: Revision) -> Result<Option<Revision>, Status> {
        let status = self.store_status().await?;
        if revision <= 0 {
            return Ok(None);
        }
        if revision <= status.compacted {
            return Err(convert::status(Error::Compacted { compacted: status.compacted }));
        }
        if revision > status.revision {
            let current = status.revision;
            return Err(convert::status(Error::FutureRevision { requested: revision, current }));
        }
        Ok(Some(revision))
    }
}

/// Formats an alarm for the `errors` of a Status response.
fn describe_alarm(alarm: &pb::AlarmMember) -> String {
    let name = alarm.alarm().as_str_name();
    match alarm.member_id {
        0 => format!("alarm:{name} "),
        member_id => format!("memberID:{member_id} alarm:{name} "),
    }
}

fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Writes a bbolt snapshot to an anonymous temporary file and streams it, followed by its SHA-256.
fn send_snapshot(
    header_fields: ResponseHeaderFields,
    history: &MvccHistorySnapshot,
    leases: &[pb::LeaseRecord],
    records: &std::collections::BTreeMap<Bytes, Bytes>,
    sender: &mpsc::Sender<SnapshotChunk>,
) -> io::Result<()> {
    const WRITE_BUFFER_BYTES: usize = 256 << 10;

    // The meta pages at the start of the file are written last, so it cannot be sent while it is written.
    let out = io::BufWriter::with_capacity(WRITE_BUFFER_BYTES, tempfile::tempfile()?);
    let mut file: File = history.write(out, leases, records)?.into_inner().map_err(io::Error::from)?;
    let mut remaining = file.seek(SeekFrom::End(0))?;
    file.seek(SeekFrom::Start(0))?;

    let header = header_fields.header(history.revision);
    let mut hash = Context::new(&SHA256);
    while remaining > 0 {
        let mut chunk =
            vec![0; SNAPSHOT_CHUNK_BYTES.min(usize::try_from(remaining).unwrap_or(SNAPSHOT_CHUNK_BYTES))];
        file.read_exact(&mut chunk)?;
        hash.update(&chunk);
        remaining -= chunk.len() as u64;
        send_chunk(sender, header, chunk.into(), remaining)?;
    }
    send_chunk(sender, header, Bytes::copy_from_slice(hash.finish().as_ref()), 0)
}

/// Sends one part of a snapshot. Fails if the client has disconnected.
fn send_chunk(
    sender: &mpsc::Sender<SnapshotChunk>,
    header: Option<pb::ResponseHeader>,
    blob: Bytes,
    remaining_bytes: u64,
) -> io::Result<()> {
    let response = pb::SnapshotResponse { header, remaining_bytes, blob, version: VERSION.into() };
    sender.blocking_send(Ok(response)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
}

#[async_trait]
impl pb::maintenance_server::Maintenance for EtcdServer {
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> RpcResult<pb::AlarmResponse> {
        use pb::alarm_request::AlarmAction;
        let request = self.authorize_admin(request).await?;
        let kind = request.alarm();
        let member = pb::AlarmMember { member_id: request.member_id, alarm: kind.into() };
        let alarms = match request.action() {
            AlarmAction::Get => self.alarms.list(kind).await?,
            AlarmAction::Activate if kind == pb::AlarmType::None => Vec::new(),
            AlarmAction::Activate => {
                self.alarms.activate(member).await?;
                vec![member]
            }
            AlarmAction::Deactivate => {
                let was_active = self.alarms.deactivate(member).await?;
                if was_active { vec![member] } else { Vec::new() }
            }
        };
        Ok(Response::new(pb::AlarmResponse { header: self.header().await?, alarms }))
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> RpcResult<pb::StatusResponse> {
        self.caller(&request).await?.require_user()?;
        let status = self.store_status().await?;
        let quota = self.quota(&status);
        let view = self.group.raft_view(status.revision);
        let alarms = self.alarms.list(pb::AlarmType::None).await?;

        let mut errors = Vec::new();
        if let Some(failure) = &status.failure {
            errors.push(failure.to_string());
        }
        if view.leader.is_none() {
            errors.push("etcdserver: no leader".to_owned());
        }
        errors.extend(alarms.iter().map(describe_alarm));

        Ok(Response::new(pb::StatusResponse {
            header: self.group.header_fields().header(status.revision),
            version: VERSION.into(),
            db_size: saturating_i64(self.db_size(&status)),
            db_size_in_use: saturating_i64(quota.used),
            db_size_quota: saturating_i64(quota.limit),
            leader: view.leader.unwrap_or_default(),
            raft_index: view.committed,
            raft_applied_index: view.applied,
            raft_term: view.term,
            errors,
            is_learner: view.is_learner,
            ..Default::default()
        }))
    }

    async fn defragment(&self, request: Request<pb::DefragmentRequest>) -> RpcResult<pb::DefragmentResponse> {
        self.authorize_admin(request).await?;
        let start = Instant::now();
        let _in_progress = GaugeGuard::new(&self.metrics.defragmenting);
        if let Some(maintenance) = self.store.maintenance() {
            maintenance.defragment().await.map_err(convert::status)?;
        }
        self.metrics.defragmentations.observe_duration(start.elapsed());
        // etcd's Defragment response has no header, and clients test for that.
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> RpcResult<pb::HashResponse> {
        self.authorize_admin(request).await?;
        let start = Instant::now();
        let history = self.history(None).await?;
        let hash = crc32c_append(crc32c(&history.compacted.to_be_bytes()), &history.hash().to_be_bytes());
        let header = self.group.header_fields().header(history.revision);
        self.metrics.hashes.observe_duration(start.elapsed());
        Ok(Response::new(pb::HashResponse { header, hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> RpcResult<pb::HashKvResponse> {
        let request = self.authorize_admin(request).await?;
        let revision = self.check_hash_revision(request.revision).await?;
        let start = Instant::now();
        let history = self.history(revision).await?;
        let hash = history.hash();
        self.metrics.revision_hashes.observe_duration(start.elapsed());
        Ok(Response::new(pb::HashKvResponse {
            header: self.header().await?,
            hash,
            // etcd reports -1 for a store that was never compacted.
            compact_revision: if history.compacted == 0 { -1 } else { history.compacted },
            hash_revision: history.revision,
        }))
    }

    type SnapshotStream = ReceiverStream<SnapshotChunk>;

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> RpcResult<Self::SnapshotStream> {
        let requested = if request.metadata().contains_key(OMIT_HISTORY_KEY) {
            History::Omitted
        } else {
            History::Included
        };
        self.authorize_admin(request).await?;
        let start = Instant::now();
        let store = self.group.local_store(&*self.store).await;
        let (history, leases) =
            MvccHistorySnapshot::read_with_leases(store, requested).await.map_err(convert::status)?;
        let records = super::records::read(store).await.map_err(convert::status)?;
        let (sender, receiver) = mpsc::channel(SNAPSHOT_QUEUE_LEN);
        let header_fields = self.group.header_fields();
        let metrics = self.metrics.clone();
        BlockingThread::start().map_err(convert::status)?.spawn(move || {
            let sent = send_snapshot(header_fields, &history, &leases, &records, &sender);
            metrics.snapshots.observe_duration(start.elapsed());
            if let Err(error) = sent {
                tracing::warn!(%error, "failed to send snapshot, ending the call with an error");
                // Ignore a failed send: the snapshot may have failed because the client disconnected.
                let _ = sender.blocking_send(Err(Status::unavailable(format!("etcdserver: {error}"))));
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> RpcResult<pb::MoveLeaderResponse> {
        let request = self.authorize_admin(request).await?;
        self.group.move_leader(request.target_id).await?;
        // etcd's `MoveLeader` response has no header.
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }

    /// Rejects every Downgrade request, because this server has no older version to downgrade to.
    async fn downgrade(&self, request: Request<pb::DowngradeRequest>) -> RpcResult<pb::DowngradeResponse> {
        let request = self.authorize_admin(request).await?;
        Err(match request.action() {
            DowngradeAction::Cancel => Status::failed_precondition("etcdserver: no inflight downgrade job"),
            _ => Status::invalid_argument("etcdserver: invalid downgrade target version"),
        })
    }
}
