//! Tests of the MVCC state without a driver.

mod packed;

use super::{MvccChange, MvccState};
use crate::engine::{Batch, Engine, MemoryEngine};
use crate::{Compare, DeleteRequest, KeyRange, KeyValue, Op, PutRequest, RangeRequest, TxnRequest};

fn put(state: &mut MvccState, key: &'static str, value: &'static str) -> i64 {
    let revision = state.apply(TxnRequest::of([PutRequest::new(key, value).into()])).unwrap().revision;
    state.publish(i64::MAX);
    revision
}

fn values(state: &MvccState, revision: i64) -> Vec<String> {
    let request = RangeRequest::default().at_revision(revision);
    let kvs = super::RangeScan::all(state, request, state.visible()).unwrap().kvs;
    kvs.iter().map(|kv| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii())).collect()
}

#[test]
fn every_revision_is_readable_until_compacted() {
    let mut state = MvccState::new(false);
    let first = put(&mut state, "a", "1");
    let second = put(&mut state, "a", "2");
    state.apply(TxnRequest::of([DeleteRequest::key("a").into()])).unwrap();
    state.publish(i64::MAX);
    let again = put(&mut state, "a", "3");
    assert_eq!((first, second, again), (2, 3, 5));
    assert_eq!(values(&state, 1), [""; 0]);
    assert_eq!(values(&state, 2), ["a=1"]);
    assert_eq!(values(&state, 4), [""; 0]);
    assert_eq!(values(&state, 5), ["a=3"]);
    state.compact(4).unwrap();
    assert!(state.sweep(usize::MAX));
    assert!(state.check_revision(3, 5).is_err());
    assert_eq!(values(&state, 4), [""; 0]);
    assert_eq!(state.at(b"a", 5).unwrap().metadata().version, 1);
}

#[test]
fn compaction_frees_all_unreachable_versions() {
    let mut state = MvccState::new(false);
    for _ in 0..10 {
        put(&mut state, "a", "1");
        put(&mut state, "b", "1");
    }
    state.apply(TxnRequest::of([DeleteRequest::new(KeyRange::All).into()])).unwrap();
    state.publish(i64::MAX);
    let last = put(&mut state, "c", "1");
    state.compact(last).unwrap();
    while !state.sweep(3) {}
    let mut fresh = MvccState::new(false);
    put(&mut fresh, "c", "1");
    assert_eq!(state.bytes(), fresh.bytes());
    assert_eq!(state.index.len(), 1);
    assert_eq!(state.keys(), 1);
}

#[test]
fn nested_txn_compares_are_evaluated_before_writes() {
    let mut state = MvccState::new(false);
    let inner = TxnRequest::default()
        .when(Compare::exists("a"))
        .and_then(PutRequest::new("b", "saw a"))
        .or_else(PutRequest::new("b", "did not see a"));
    state.apply(TxnRequest::of([PutRequest::new("a", "1").into(), Op::Txn(Box::new(inner))])).unwrap();
    assert_eq!(state.at(b"b", 2).unwrap().value(), "did not see a");
    assert_eq!(state.head, 2);
}

/// Applies a random transaction that puts or deletes one key, or sometimes three.
fn apply_random_txn(state: &mut MvccState, rng: &mut fastrand::Rng) {
    let first = rng.u8(..12);
    let count = if rng.u8(..4) == 0 { 3 } else { 1 };
    let ops = (first..first + count).map(|key| {
        let key = format!("key-{:02}", key.wrapping_mul(7) % 20);
        match rng.u8(..4) {
            0 => DeleteRequest::key(key).into(),
            _ => PutRequest::new(key, "v".repeat(rng.usize(..3000))).into(),
        }
    });
    let txn = TxnRequest::of(ops.collect::<Vec<Op>>());
    state.apply(txn).unwrap();
    state.publish(i64::MAX);
}

fn assert_same(loaded: &MvccState, state: &MvccState) {
    assert_eq!((loaded.head, loaded.compacted, loaded.visible), (state.head, state.compacted, state.visible));
    assert_eq!(
        (loaded.keys(), loaded.bytes(), loaded.log.first()),
        (state.keys(), state.bytes(), state.log.first())
    );
    for revision in state.compacted.max(1)..=state.head {
        assert_eq!(values(loaded, revision), values(state, revision), "at {revision}");
        // The previous values at the compaction revision are lost on reload.
        if revision > state.compacted {
            assert_eq!(loaded.events(revision), state.events(revision), "at {revision}");
        }
    }
}

fn commit(state: &mut MvccState, engine: &mut MemoryEngine) {
    let mut batch = Batch::default();
    state.encode_changes(&mut batch);
    engine.commit(&batch).unwrap();
}

#[test]
fn loaded_state_equals_persisted_state() {
    let mut rng = fastrand::Rng::with_seed(11);
    let mut state = MvccState::new(true);
    let mut engine = MemoryEngine::default();
    state.queue_change(MvccChange::Format);
    for round in 0..40 {
        (0..rng.usize(1..30)).for_each(|_| apply_random_txn(&mut state, &mut rng));
        commit(&mut state, &mut engine);
        if round % 3 == 1 && state.head > state.compacted {
            state.compact(rng.i64(state.compacted + 1..=state.head)).unwrap();
            // Simulate a crash before all compacted revisions have been freed.
            state.sweep(rng.usize(..10));
            commit(&mut state, &mut engine);
        }
        let mut loaded = MvccState::load(&engine, tokio::time::Instant::now()).unwrap();
        while !state.sweep(usize::MAX) {}
        assert_same(&loaded, &state);
        // Further writes must have the same effect on the loaded state as on the original.
        let mut other = rng.clone();
        apply_random_txn(&mut loaded, &mut other);
        apply_random_txn(&mut state, &mut rng);
        assert_same(&loaded, &state);
    }
}

/// Loads puts of these keys, each at a revision and sub-revision, after a compaction at revision 5.
fn load_puts(puts: &[(&'static str, i64, u32)]) -> crate::Result<MvccState> {
    let mut batch = Batch::default();
    let mut engine = MemoryEngine::default();
    MvccChange::Format.encode(&mut batch);
    MvccChange::Compact { revision: 5 }.encode(&mut batch);
    for &(key, mod_revision, sub) in puts {
        let kv = KeyValue { key: key.into(), mod_revision, version: 1, ..KeyValue::default() };
        MvccChange::Write { sub, kv }.encode(&mut batch);
    }
    engine.commit(&batch).unwrap();
    MvccState::load(&engine, tokio::time::Instant::now())
}

#[test]
fn loaded_revision_with_gaps_in_its_sub_revisions_has_all_events() {
    let mut state = load_puts(&[("b", 5, 1), ("a", 5, 3), ("a", 6, 0)]).unwrap();
    state.pack_before(i64::MAX, usize::MAX);
    let events = state.events(5).unwrap();
    assert_eq!(events.iter().map(|event| &event.kv.key[..]).collect::<Vec<_>>(), [b"b", b"a"]);
    assert_eq!(state.events(6).unwrap()[0].prev.as_ref(), Some(&events[1].kv));
}

#[test]
fn dump_keeps_sub_revisions_with_gaps() {
    let state = load_puts(&[("b", 5, 1), ("a", 5, 3), ("a", 6, 0)]).unwrap();
    let subs = state.dump().into_iter().filter_map(|change| match change {
        MvccChange::Write { sub, .. } => Some(sub),
        _ => None,
    });
    assert_eq!(subs.collect::<Vec<_>>(), [1, 3, 0]);
}

#[test]
fn load_reports_missing_revision() {
    let error = load_puts(&[("a", 6, 0), ("a", 8, 0)]).unwrap_err();
    assert!(error.to_string().contains("revision 7 is missing"), "{error}");
}
