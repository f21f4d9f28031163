//! A packed state beside one that is not.

use tokio::time::Instant;

use super::super::{Loader, State};
use super::{assert_same, change};
use crate::{Compare, CompareOp, CompareTarget, KeyRange, PutRequest, TxnRequest};

/// A text in which only a number differs, and which alone does not shrink.
fn report(number: usize) -> String {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut words = || (0..500).map(|_| rng.alphanumeric()).collect::<String>();
    format!("{}{number}{}", words(), words())
}

/// Packs everything, and answers the bytes that values take.
fn pack(state: &mut State) -> usize {
    state.publish(i64::MAX);
    state.pack_before(i64::MAX, usize::MAX);
    state.index.values().flat_map(|history| history.versions()).map(|version| version.held()).sum()
}

#[test]
fn nobody_can_tell_that_a_state_is_packed() {
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut packed, mut plain) = (State::new(false), State::new(false));
        for _ in 0..20 {
            for _ in 0..rng.usize(1..20) {
                change(&mut packed, &mut rng.clone());
                change(&mut plain, &mut rng);
            }
            packed.pack_before(packed.visible - rng.i64(0..5), rng.usize(..40));
            if rng.bool() && plain.head > plain.compacted {
                let (revision, budget) = (rng.i64(plain.compacted + 1..=plain.head), rng.usize(..10));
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

fn reloaded(state: &State) -> State {
    let mut loader = Loader::new(Instant::now());
    state.dump().into_iter().for_each(|change| loader.add(change).unwrap());
    loader.finish().unwrap()
}

#[test]
fn values_that_are_alike_take_little_more_room_than_one() {
    for keys in [1, 100] {
        let mut state = State::new(false);
        for number in 0..100 {
            let put = PutRequest::new(format!("/{}", number % keys), report(number));
            state.apply(TxnRequest::of([put.into()])).unwrap();
        }
        let held = pack(&mut state);
        assert!(held < 5000, "{held} for {keys} keys");
    }
}

#[test]
fn what_is_older_than_the_history_is_packed_when_it_is_loaded() {
    let mut state = State::new(false);
    for number in 0..100 {
        state.apply(TxnRequest::of([PutRequest::new(format!("/{number}"), report(number)).into()])).unwrap();
    }
    state.publish(i64::MAX);
    state.compact(state.head).unwrap();
    state.sweep(usize::MAX);
    let mut loaded = reloaded(&state);
    loaded.pack_all();
    assert!(pack(&mut loaded) < 5000);
    assert_same(&loaded, &reloaded(&state));
}

#[test]
fn a_model_that_fits_only_fairly_gives_way() {
    let mut state = State::new(false);
    let odd = format!("{}{}", "-".repeat(250), &report(0)[250..]);
    for value in [odd].into_iter().chain((0..500).map(report)) {
        state.apply(TxnRequest::of([PutRequest::new("a", value).into()])).unwrap();
    }
    assert!(pack(&mut state) < 500 * 100);
}

#[test]
fn a_packed_value_is_compared_kept_and_returned_as_it_was_written() {
    let mut state = State::new(false);
    for (key, number) in [("a", 1), ("b", 2)] {
        let put = PutRequest::new(key, report(number));
        state.apply(TxnRequest::of([put.into()])).unwrap();
    }
    assert!(pack(&mut state) < 1100);
    for range in [KeyRange::Key("b".into()), KeyRange::From("b".into())] {
        let same = Compare { range, op: CompareOp::Equal, target: CompareTarget::Value(report(2).into()) };
        assert!(state.read(TxnRequest::default().when(same)).unwrap().succeeded);
    }
    let keep = PutRequest { ignore_value: true, ..PutRequest::new("b", "") };
    let revision = state.apply(TxnRequest::of([keep.into()])).unwrap().revision;
    let events = state.events(revision).unwrap();
    assert_eq!([&events[0].kv.value, &events[0].prev.as_ref().unwrap().value], [&report(2); 2]);
}

#[test]
fn what_does_not_shrink_stays_as_it_is() {
    let (mut state, mut rng) = (State::new(false), fastrand::Rng::with_seed(3));
    for _ in 0..200 {
        let noise: Vec<u8> = (0..1000).map(|_| rng.u8(..)).collect();
        state.apply(TxnRequest::of([PutRequest::new("a", noise).into()])).unwrap();
    }
    assert_eq!(pack(&mut state), 200_000);
}
