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

    async fn check_hash_revision(&self, revision: Revision) -> Result<Option<Revision>, Status> {
        let status = self.store_status().await?;
        match revision {
            ..=0 => Ok(None),
            _ if revision <= status.compacted => {
                Err(convert::status(Error::Compacted { compacted: status.compacted }))
            }
            _ if revision > status.revision => {
                let current = status.revision;
                Err(convert::status(Error::FutureRevision { requested: revision, current }))
            }
            _ => Ok(Some(revision)),
        }
    }
}

/// Writes a bbolt snapshot to an anonymous temporary file and streams it, followed by its SHA-256.
fn send_snapshot(
    header_fields: ResponseHeaderFields,
    history: &MvccHistorySnapshot,
    leases: &[pb::LeaseRecord],
    records: &std::collections::BTreeMap<Bytes, Bytes>,
    sender: &mpsc::Sender<SnapshotChunk>,
) -> io::Result<()> {
    let out = io::BufWriter::with_capacity(1 << 18, tempfile::tempfile()?);
    let mut file: File = history.write(out, leases, records)?.into_inner().map_err(io::Error::from)?;
    let mut remaining = file.seek(SeekFrom::End(0))?;
    file.seek(SeekFrom::Start(0))?;
    let header = header_fields.header(history.revision);
    let send = |blob: Bytes, remaining_bytes| {
        let response = pb::SnapshotResponse { header, remaining_bytes, blob, version: VERSION.into() };
        // Stop if the client has disconnected.
        sender.blocking_send(Ok(response)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    };
    let mut hash = Context::new(&SHA256);
    while remaining > 0 {
        let mut chunk =
            vec![0; SNAPSHOT_CHUNK_BYTES.min(usize::try_from(remaining).unwrap_or(SNAPSHOT_CHUNK_BYTES))];
        file.read_exact(&mut chunk)?;
        hash.update(&chunk);
        remaining -= chunk.len() as u64;
        send(chunk.into(), remaining)?;
    }
    send(Bytes::copy_from_slice(hash.finish().as_ref()), 0)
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
            AlarmAction::Deactivate if self.alarms.deactivate(member).await? => vec![member],
            AlarmAction::Deactivate => Vec::new(),
        };
        Ok(Response::new(pb::AlarmResponse { header: self.header().await?, alarms }))
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> RpcResult<pb::StatusResponse> {
        self.caller(&request).await?.require_user()?;
        let status = self.store_status().await?;
        let bytes = |n| i64::try_from(n).unwrap_or(i64::MAX);
        let quota = self.quota(&status);
        let view = self.group.raft_view(status.revision);
        let alarms = self.alarms.list(pb::AlarmType::None).await?;
        let alarms = alarms.iter().map(|alarm| {
            let member_prefix =
                if alarm.member_id == 0 { String::new() } else { format!("memberID:{} ", alarm.member_id) };
            format!("{member_prefix}alarm:{} ", alarm.alarm().as_str_name())
        });
        let no_leader = (view.leader == 0).then(|| "etcdserver: no leader".to_owned());
        Ok(Response::new(pb::StatusResponse {
            header: self.group.header_fields().header(status.revision),
            version: VERSION.into(),
            db_size: bytes(self.db_size(&status)),
            db_size_in_use: bytes(quota.used),
            db_size_quota: bytes(quota.limit),
            leader: view.leader,
            raft_index: view.committed,
            raft_applied_index: view.applied,
            raft_term: view.term,
            errors: status.failure.iter().map(ToString::to_string).chain(no_leader).chain(alarms).collect(),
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
                tracing::warn!(%error, "failed to send snapshot");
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
