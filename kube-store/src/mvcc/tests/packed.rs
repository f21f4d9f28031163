//! Tests of in-memory value compression.

use tokio::time::Instant;

use super::super::{MvccState, StateLoader};
use super::{apply_random_txn, assert_same};
use crate::{Compare, CompareOp, CompareTarget, KeyRange, PutRequest, TxnRequest};

/// Returns a text that is incompressible by itself, and differs between calls only in `number`.
fn similar_value(number: usize) -> String {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut words = || (0..500).map(|_| rng.alphanumeric()).collect::<String>();
    format!("{}{number}{}", words(), words())
}

/// Compresses all revisions and returns the bytes that the values occupy.
fn pack(state: &mut MvccState) -> usize {
    state.publish(i64::MAX);
    state.pack_before(i64::MAX, usize::MAX);
    state.index.values().flat_map(|history| history.versions()).map(|version| version.stored_len()).sum()
}

#[test]
fn compressed_state_behaves_like_uncompressed_state() {
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut packed = MvccState::new(false);
        let mut plain = MvccState::new(false);
        for _ in 0..20 {
            for _ in 0..rng.usize(1..20) {
                apply_random_txn(&mut packed, &mut rng.clone());
                apply_random_txn(&mut plain, &mut rng);
            }
            packed.pack_before(packed.visible - rng.i64(0..5), rng.usize(..40));
            if rng.bool() && plain.head > plain.compacted {
                let revision = rng.i64(plain.compacted + 1..=plain.head);
                let budget = rng.usize(..10);
                for state in [&mut packed, &mut plain] {
                    state.compact(revision).unwrap();
                    state.sweep(budget);
                }
            }
            assert_same(&packed, &plain);
            assert_same(&reloaded(&packed), &reloaded(&plain));
        }
    }
}

fn reloaded(state: &MvccState) -> MvccState {
    let mut loader = StateLoader::new(Instant::now());
    state.dump().into_iter().for_each(|change| loader.add(change).unwrap());
    loader.finish().unwrap()
}

#[test]
fn compression_shrinks_similar_values_in_memory() {
    for keys in [1, 100] {
        let mut state = MvccState::new(false);
        for number in 0..100 {
            let put = PutRequest::new(format!("/{}", number % keys), similar_value(number));
            state.apply(TxnRequest::of([put.into()])).unwrap();
        }
        let stored_bytes = pack(&mut state);
        assert!(stored_bytes < 5000, "{stored_bytes} for {keys} keys");
    }
}

#[test]
fn loaded_versions_are_compressed_in_bounded_steps() {
    for keys in [1, 7, 100] {
        let mut state = MvccState::new(false);
        for number in 0..100 {
            let put = PutRequest::new(format!("/{}", number % keys), similar_value(number));
            state.apply(TxnRequest::of([put.into()])).unwrap();
        }
        state.publish(i64::MAX);
        state.compact(if keys == 100 { state.head } else { 2 }).unwrap();
        state.sweep(usize::MAX);
        let mut loaded = reloaded(&state);
        assert_eq!((1..100).find(|_| loaded.pack(10)), Some(10));
        assert!(pack(&mut loaded) < 5000);
        assert_same(&loaded, &state);
    }
}

#[test]
fn events_at_compaction_revision_keep_their_previous_values() {
    let [plain, mut packed] = [(); 2].map(|()| {
        let mut state = MvccState::new(false);
        for number in 0..3 {
            state.apply(TxnRequest::of([PutRequest::new("a", similar_value(number)).into()])).unwrap();
        }
        state.publish(i64::MAX);
        state
    });
    let loaded = reloaded(&plain);
    let events = plain.events(3).unwrap().into_owned();
    pack(&mut packed);
    for mut state in [plain, packed, loaded] {
        state.compact(3).unwrap();
        state.sweep(usize::MAX);
        pack(&mut state);
        assert!(events[0].prev.is_some() && state.events(3).unwrap() == events);
    }
}

#[test]
fn compression_replaces_poorly_matching_dictionary() {
    let mut state = MvccState::new(false);
    let odd = format!("{}{}", "-".repeat(250), &similar_value(0)[250..]);
    for value in [odd].into_iter().chain((0..500).map(similar_value)) {
        state.apply(TxnRequest::of([PutRequest::new("a", value).into()])).unwrap();
    }
    assert!(pack(&mut state) < 500 * 100);
}

#[test]
fn value_compression_is_transparent_to_compares_puts_and_events() {
    let mut state = MvccState::new(false);
    for (key, number) in [("a", 1), ("b", 2)] {
        let put = PutRequest::new(key, similar_value(number));
        state.apply(TxnRequest::of([put.into()])).unwrap();
    }
    assert!(pack(&mut state) < 1100);
    for range in [KeyRange::Key("b".into()), KeyRange::From("b".into())] {
        let same =
            Compare { range, op: CompareOp::Equal, target: CompareTarget::Value(similar_value(2).into()) };
        assert!(state.read(TxnRequest::default().when(same)).unwrap().succeeded);
    }
    let keep = PutRequest { ignore_value: true, ..PutRequest::new("b", "") };
    let revision = state.apply(TxnRequest::of([keep.into()])).unwrap().revision;
    let events = state.events(revision).unwrap();
    assert_eq!([&events[0].kv.value, &events[0].prev.as_ref().unwrap().value], [&similar_value(2); 2]);
}

#[test]
fn incompressible_values_stay_uncompressed() {
    let mut state = MvccState::new(false);
    let mut rng = fastrand::Rng::with_seed(3);
    for _ in 0..200 {
        let noise: Vec<u8> = (0..1000).map(|_| rng.u8(..)).collect();
        state.apply(TxnRequest::of([PutRequest::new("a", noise).into()])).unwrap();
    }
    assert_eq!(pack(&mut state), 200_000);
}
