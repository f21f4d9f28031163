//! Unit tests of Raft encodings, persistence and snapshots that need only one member.

use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use tokio::time::Instant;

use super::codec::{RecordReader, RecordWriter};
use super::command::{RaftCommand, RequestId};
use super::core::RaftCore;
use super::wire::{PeerFrame, ProposalRejectReason};
use super::{MemberChange, MemberInfo, RaftConfig};
use crate::engine::{Batch, Engine, MemoryEngine};
use crate::{
    Compare, CompareOp, CompareTarget, DeleteRequest, Error, KeyRange, PutRequest, RangeRequest, SortOrder,
    SortTarget, TxnRequest,
};

fn commands() -> Vec<RaftCommand> {
    let inner = TxnRequest::default()
        .when(Compare::value_eq("a", "1"))
        .and_then(
            RangeRequest::prefix("p")
                .with_limit(3)
                .sorted(SortTarget::Value, SortOrder::Descending)
                .keys_only(),
        )
        .or_else(DeleteRequest::new(KeyRange::Range("a".into(), "b".into())).with_prev());
    let txn = TxnRequest::default()
        .when(Compare::mod_revision_eq("k", 7))
        .when(Compare::key("k", CompareTarget::Lease(9), CompareOp::NotEqual))
        .and_then(PutRequest { prev_kv: true, ignore_lease: true, ..PutRequest::new("k", "v") })
        .and_then(RangeRequest::new(KeyRange::From("x".into())).at_revision(4).count_only())
        .or_else(inner);
    let member = MemberInfo {
        name: "two".into(),
        peer_urls: vec!["http://a".into(), "http://b".into()],
        learner: true,
        ..MemberInfo::new(2)
    };
    vec![
        RaftCommand::Txn(txn),
        RaftCommand::Compact(9),
        RaftCommand::Grant(-5, Duration::from_millis(1500)),
        RaftCommand::Revoke(4),
        RaftCommand::KeepAlive(3),
        RaftCommand::Members(vec![
            MemberChange::Add(member.clone()),
            MemberChange::Promote(2),
            MemberChange::Update(member),
            MemberChange::Remove(1),
        ]),
        RaftCommand::Records(vec![("a".into(), Some("1".into())), ("b".into(), None)]),
        RaftCommand::SwapRecords(("a".into(), None), vec![("a".into(), Some("1".into()))]),
        RaftCommand::Checkpoint(vec![(3, Duration::from_millis(1500)), (-4, Duration::ZERO)]),
    ]
}

#[test]
fn command_encoding_round_trips_and_rejects_truncation() {
    let request = RequestId { member: 1, nonce: 2, number: 3 };
    for command in commands() {
        let bytes = command.encode(request);
        assert_eq!(RaftCommand::decode(bytes.clone()).unwrap(), (request, command));
        for cut in 0..bytes.len() {
            assert!(RaftCommand::decode(bytes.slice(..cut)).is_err(), "cut at {cut}");
        }
    }
}

#[test]
fn frame_encoding_round_trips_and_rejects_corruption() {
    let request = RequestId { member: 1, nonce: 2, number: 3 };
    let frames = [
        PeerFrame::Raft("m".into()),
        PeerFrame::Forward { term: 4, request, command: "c".into() },
        PeerFrame::Rejected { term: 4, request, reason: ProposalRejectReason::ConfChangePending },
        PeerFrame::Chunk { transfer: 1, offset: 2, last: true, data: "d".into() },
        PeerFrame::ChunkAck { transfer: 1, offset: 3 },
    ];
    for frame in frames {
        let bytes = frame.encode(5, 6);
        assert_eq!(PeerFrame::decode(bytes.clone(), 5).unwrap(), (6, frame));
        assert!(PeerFrame::decode(bytes.clone(), 7).is_err(), "of another group");
        for at in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1;
            assert!(PeerFrame::decode(damaged.into(), 5).is_err(), "damaged at {at}");
        }
    }
}

proptest! {
    #[test]
    fn raft_decoders_do_not_panic_on_random_bytes(noise in proptest::collection::vec(any::<u8>(), 0..200)) {
        let mut sealed = RecordWriter::default();
        sealed.raw(&noise);
        let sealed = sealed.finish_with_checksum();
        let _ = RaftCommand::decode(Bytes::from(noise.clone()));
        let _ = PeerFrame::decode(sealed.clone(), 0);
        let _ = super::snapshot::SnapshotDecoder::new(1 << 20, Instant::now()).add(&sealed);
        let _ = super::record::decode_applied(&mut RecordReader::new(noise.into()));
    }
}

/// Returns the engine and configuration of a single member that has applied a few commands.
fn populated_member() -> (MemoryEngine, RaftConfig) {
    let mut engine = MemoryEngine::default();
    let config = RaftConfig::single();
    let now = Instant::now();
    let (mut core, mut state) = RaftCore::load(&engine, config.clone(), 1, now).unwrap();
    for (number, command) in (1..).zip(commands().into_iter().take(3)) {
        core.propose(number, &command, &mut state, now);
        run_until_idle(&mut core, &mut state, &mut engine, now);
    }
    (engine, config)
}

fn run_until_idle(
    core: &mut RaftCore,
    state: &mut crate::mvcc::MvccState,
    engine: &mut MemoryEngine,
    now: Instant,
) {
    while let Some(work) = core.poll(state, now).unwrap() {
        if !work.batch.is_empty() {
            engine.commit(&work.batch).unwrap();
        }
        if let Some(ready) = work.ready {
            core.persisted(ready);
        }
    }
}

#[test]
fn raft_put_key_does_not_keep_its_log_entry_alive() {
    let put = RaftCommand::Txn(TxnRequest::of([PutRequest::new("k", "").into()]));
    let entry = put.encode(RequestId::default());
    let (_, RaftCommand::Txn(txn)) = RaftCommand::decode(entry.clone()).unwrap() else { panic!("not a txn") };
    let [crate::Op::Put(put)] = &txn.success[..] else { panic!("not a put") };

    assert!(!entry.as_ptr_range().contains(&put.key.as_ptr()));
}

#[test]
fn forwarded_raft_write_does_not_keep_its_read_buffer_alive() {
    let (mut engine, config) = populated_member();
    let now = Instant::now();
    let (mut core, mut state) = RaftCore::load(&engine, config.clone(), 2, now).unwrap();
    run_until_idle(&mut core, &mut state, &mut engine, now);
    let before = state.visible();

    let request = RequestId { member: 2, nonce: 1, number: 1 };
    let command = RaftCommand::Txn(TxnRequest::of([PutRequest::new("k", "v").into()])).encode(request);
    let forward = PeerFrame::Forward { term: core.status().term, request, command };
    let buffer = forward.encode(config.cluster, request.member);
    core.step(buffer.clone(), &mut state, now);
    run_until_idle(&mut core, &mut state, &mut engine, now);

    assert_eq!(state.visible(), before + 1);
    assert!(buffer.is_unique());
}

#[test]
fn raft_write_costs_one_disk_sync() {
    let (mut engine, config) = populated_member();
    let now = Instant::now();
    let (mut core, mut state) = RaftCore::load(&engine, config, 2, now).unwrap();
    run_until_idle(&mut core, &mut state, &mut engine, now);
    let before = engine.commits();
    for number in 1..=10 {
        let put = RaftCommand::Txn(TxnRequest::of([PutRequest::new("k", "v").into()]));
        core.propose(number, &put, &mut state, now);
        run_until_idle(&mut core, &mut state, &mut engine, now);
    }
    assert_eq!(engine.commits() - before, 10);
    assert_eq!(state.visible(), 11);
}

#[test]
fn load_rejects_every_corrupted_raft_record() {
    let (engine, config) = populated_member();
    let mut records = Vec::new();
    let collect = &mut |key: &[u8], value: &[u8]| {
        records.push((key.to_vec(), value.to_vec()));
        Ok(())
    };
    engine.scan(b"r", collect).unwrap();
    assert!(records.len() > 5);
    for (key, value) in records {
        for at in 0..value.len() {
            let mut damaged = value.clone();
            damaged[at] ^= 0x10;
            let mut batch = Batch::default();
            batch.put(&key, |buffer| buffer.extend_from_slice(&damaged));
            engine.clone().commit(&batch).unwrap();
            let outcome = RaftCore::load(&engine, config.clone(), 2, Instant::now());
            assert!(matches!(outcome, Err(Error::Corrupt { .. })), "{} at {at}", key.escape_ascii());
        }
        let mut batch = Batch::default();
        batch.put(&key, |buffer| buffer.extend_from_slice(&value));
        engine.clone().commit(&batch).unwrap();
    }
    assert!(RaftCore::load(&engine, config, 3, Instant::now()).is_ok());
}

#[test]
fn load_rejects_missing_entry_and_wrong_cluster_id() {
    let (engine, config) = populated_member();
    let other = RaftConfig { cluster: 2, ..config.clone() };
    assert!(matches!(RaftCore::load(&engine, other, 2, Instant::now()), Err(Error::ForeignData { .. })));
    let mut key = b"re".to_vec();
    key.extend_from_slice(&3_u64.to_be_bytes());
    let mut batch = Batch::default();
    batch.delete(&key);
    engine.clone().commit(&batch).unwrap();
    assert!(matches!(RaftCore::load(&engine, config, 2, Instant::now()), Err(Error::Corrupt { .. })));
}

/// Returns a state with every kind of data that a snapshot must preserve.
fn populated_state() -> crate::mvcc::MvccState {
    let now = Instant::now();
    let mut state = crate::mvcc::MvccState::new(true);
    state.grant(7, Duration::from_secs(60), now).unwrap();
    state.write_records(vec![("name".into(), Some("value".into()))], u64::MAX).unwrap();
    for n in 0..40u32 {
        let put = PutRequest {
            lease: 7 * i64::from(n % 2),
            ..PutRequest::new(format!("k{}", n % 9), vec![0; n as usize * 20])
        };
        let other = PutRequest::new(format!("another{}", n % 5), "v");
        state.apply(TxnRequest::of([put.into(), other.into()])).unwrap();
        if n == 20 {
            state.apply(TxnRequest::of([DeleteRequest::key("k3").into()])).unwrap();
            state.publish(i64::MAX);
            state.compact(state.visible() - 6).unwrap();
            // Free only some compacted revisions, so that both compacted and live history remain.
            state.sweep(4);
        }
    }
    state.publish(i64::MAX);
    state
}

fn encode_chunks(state: &crate::mvcc::MvccState, size: usize) -> Vec<Bytes> {
    let mut source = super::snapshot::SnapshotEncoder::new(state, &super::record::AppliedState::default());
    let mut chunks = Vec::new();
    loop {
        let (chunk, last) = source.next_chunk(state, size);
        assert!(last || chunk.len() == size, "{} of {size}", chunk.len());
        chunks.push(chunk);
        if last {
            return chunks;
        }
    }
}

fn decode_chunks(chunks: &[Bytes]) -> crate::Result<crate::mvcc::MvccState> {
    let mut sink = super::snapshot::SnapshotDecoder::new(4096, Instant::now());
    chunks.iter().try_for_each(|chunk| sink.add(chunk))?;
    sink.finish().map(|(_, state)| state)
}

#[test]
fn snapshot_round_trips_with_any_chunk_size() {
    let mut state = populated_state();
    for size in [1, 7, 300, 1 << 20] {
        let mut copy = decode_chunks(&encode_chunks(&state, size)).unwrap();
        copy.publish(i64::MAX);
        let read_at = |state: &crate::mvcc::MvccState, revision| {
            let range = RangeRequest::default().at_revision(revision);
            state.read(TxnRequest::of([range.into()])).map_err(|error| error.to_string())
        };
        for revision in state.compacted() - 1..=state.visible() {
            assert_eq!(read_at(&copy, revision), read_at(&state, revision), "at {revision}");
        }
        assert_eq!(copy.records(), state.records());
        assert_eq!(copy.lease_count(), state.lease_count());
    }
    while !state.sweep(1) {}
    let mut copy = decode_chunks(&encode_chunks(&state, 100)).unwrap();
    while !copy.sweep(1) {}
    assert_eq!(copy.dump(), state.dump());
}

/// Writes made after a snapshot has started do not affect its contents.
#[test]
fn snapshot_is_isolated_from_later_writes() {
    let mut state = populated_state();
    let expected = encode_chunks(&state, 64).concat();
    let mut source = super::snapshot::SnapshotEncoder::new(&state, &super::record::AppliedState::default());
    let mut actual = Vec::new();
    let mut last = false;
    while !last {
        let chunk;
        (chunk, last) = source.next_chunk(&state, 64);
        actual.extend_from_slice(&chunk);
        state
            .apply(TxnRequest::of([PutRequest::new(format!("k{}", actual.len() % 9), "new").into()]))
            .unwrap();
        state.publish(i64::MAX);
        if actual.len() == 64 * 5 {
            state.compact(state.visible()).unwrap();
        }
    }
    assert_eq!(actual, expected);
}

#[test]
fn snapshot_decoder_rejects_corruption_and_truncation() {
    let whole = Bytes::from(encode_chunks(&populated_state(), 1 << 20).concat());
    assert!(decode_chunks(std::slice::from_ref(&whole)).is_ok());
    for at in (0..whole.len()).step_by(7) {
        let mut damaged = whole.to_vec();
        damaged[at] ^= 1;
        assert!(decode_chunks(&[damaged.into()]).is_err(), "damaged at {at}");
        assert!(decode_chunks(&[whole.slice(..at)]).is_err(), "cut at {at}");
    }
}

/// Returns whether a restarted member grants its vote after `ticks` ticks.
fn votes_after(ticks: usize, reads: super::ReadMode) -> bool {
    use protobuf::Message as _;
    use raft::prelude::{Message, MessageType};
    let mut engine = MemoryEngine::default();
    let now = Instant::now();
    let config = RaftConfig { reads, ..RaftConfig::member(1, 3) };
    let (mut core, mut state) = RaftCore::load(&engine, config.clone(), 1, now).unwrap();
    run_until_idle(&mut core, &mut state, &mut engine, now);
    let (mut core, mut state) = RaftCore::load(&engine, config, 2, now).unwrap();
    (0..ticks).for_each(|_| core.tick(&mut state, now));
    let mut vote = Message { from: 2, to: 1, term: 9, log_term: 8, index: 100, ..Message::default() };
    vote.set_msg_type(MessageType::MsgRequestVote);
    let frame = PeerFrame::Raft(vote.write_to_bytes().unwrap().into()).encode(1, 2);
    core.step(frame, &mut state, now);
    let work = core.poll(&mut state, now).unwrap();
    work.is_some_and(|work| work.send_after_sync.iter().chain(&work.send).any(|outgoing| outgoing.to == 2))
}

#[test]
fn restarted_member_withholds_vote_until_read_lease_expires() {
    let lease = super::ReadMode::Lease { drift_percent: 20 };
    assert!(votes_after(0, super::ReadMode::Quorum));
    assert!(!votes_after(0, lease) && !votes_after(9, lease));
    assert!(votes_after(10, lease));
}
