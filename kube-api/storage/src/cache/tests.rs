use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use futures::future::join_all;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::selector::{FieldSelector, LabelSelector};
use kube_store::{MemoryStore, Store, StoreExt};
use tokio_util::sync::CancellationToken;

use super::change::Change;
use super::feed::Queue;
use super::state::State;
use super::{Cache, ChangeKind, Delivery, Entry, Filter, Start, Watcher};
use crate::config::Config;

/// Writes objects and waits for each to show, while others do the same.
async fn write_and_wait() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let (kinds, stop) = (Kinds::builtin(), CancellationToken::new());
    let kind = kinds.find("", "v1", "configmaps").expect("it is built in");
    let config = Config::default();
    let cache = Cache::start(Arc::clone(kind), "/x/".into(), Arc::clone(&store), &config, stop.clone());
    let writer = |number: usize| {
        let (cache, store) = (cache.clone(), Arc::clone(&store));
        tokio::spawn(async move {
            for _ in 0..1_000 {
                let object = format!(r#"{{"metadata":{{"name":"{number}"}}}}"#);
                let revision = store.put(format!("/x/{number}"), object).await.expect("written");
                cache.wait_for(revision).await.expect("it shows");
            }
        })
    };
    for ended in join_all((0..8).map(writer)).await {
        ended.expect("no panic");
    }
    stop.cancel();
}

#[tokio::test]
async fn bytes_are_shared_of_the_revision_that_is_asked_for() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let kind = Kinds::builtin().find("", "v1", "configmaps").expect("it is built in");
    let stop = CancellationToken::new();
    let cache =
        Cache::start(Arc::clone(kind), "/x/".into(), Arc::clone(&store), &Config::default(), stop.clone());
    let revision = store.put("/x/a", r#"{"metadata":{"name":"a"}}"#).await.expect("written");
    cache.wait_for(revision).await.expect("it shows");
    let expected = format!(r#"{{"metadata":{{"resourceVersion":"{revision}","name":"a"}}}}"#);
    let known = cache.newest(b"/x/a").expect("it is there");
    assert_eq!((known.revision, known.bytes()), (revision, expected.into()));
    let stored = store.get("/x/a").await.expect("read").expect("it is there");
    assert_eq!(known.stored.as_ptr(), stored.value.as_ptr(), "the store's own bytes");
    assert!(cache.newest(b"/x/b").is_none());
    stop.cancel();
}

#[tokio::test]
async fn a_cache_that_has_ended_is_not_taken_for_an_empty_one() {
    let kind = Kinds::builtin().find("", "v1", "configmaps").expect("it is built in");
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let stop = CancellationToken::new();
    let cache = Cache::start(Arc::clone(kind), "/x/".into(), store, &Config::default(), stop);
    cache.wait_ready().await.expect("it begins");
    cache.goes_on().expect("it has not ended");
    cache.end();
    assert!(cache.goes_on().is_err());
}

#[test]
fn a_cache_that_lost_the_store_answers_for_nothing() {
    let mut state = State::default();
    state.reset(1, []);
    state.wrote("/x/a".into(), 2, Some("{}".into()));
    assert!(state.near(b"/x/a").is_some() && state.all_near(&"/y/".into()).is_some());
    state.lose();
    assert!(state.near(b"/x/a").is_none() && state.all_near(&"/y/".into()).is_none());
}

#[test]
fn those_who_wait_do_not_lock_out_what_they_wait_for() {
    // Threads that block each other block a timeout of the runtime's too.
    let (done, ended) = mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build();
        runtime.expect("a runtime").block_on(write_and_wait());
        done.send(())
    });
    ended.recv_timeout(Duration::from_secs(120)).expect("no deadlock");
}

/// A cache of pods with watchers of these field selectors.
fn watched<const N: usize>(selectors: [&str; N]) -> (State, [Watcher; N]) {
    let kind = Kinds::builtin().find("", "v1", "pods").expect("it is built in");
    let (mut state, room) = (State::default(), Queue { changes: 100, bytes: usize::MAX });
    state.reset(1, []);
    let watchers = selectors.map(|selector| {
        let fields = FieldSelector::parse(selector).expect("a selector");
        let filter =
            Filter { kind: Arc::clone(kind), prefix: "/".into(), labels: LabelSelector::default(), fields };
        state.watch(filter, Start::Now, false, room).expect("it begins")
    });
    (state, watchers)
}

fn place(state: &mut State, node: &str, revision: i64) {
    let kind = Kinds::builtin().find("", "v1", "pods").expect("it is built in");
    let stored = format!(r#"{{"metadata":{{"name":"p"}},"spec":{{"nodeName":"{node}"}}}}"#);
    let entry = Arc::new(Entry::new(kind, "/p".into(), stored.into(), revision).expect("it is read"));
    let previous = state.get(b"/p").cloned();
    let kind = if previous.is_some() { ChangeKind::Modified } else { ChangeKind::Added };
    state.apply(Change { revision, kind, entry, previous }, usize::MAX);
}

fn told(watcher: &mut Watcher) -> String {
    let word = |delivery: Delivery| match &delivery {
        Delivery::Change(told) => format!("{}{}", &told.kind.name()[..1], delivery.revision()),
        Delivery::Bookmark(revision) => revision.to_string(),
    };
    std::iter::from_fn(|| watcher.waiting().ok()).map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn watchers_of_one_value_see_objects_come_and_go() {
    let (a, other) = ("spec.nodeName=a", "spec.nodeName!=a");
    let selectors = [a, a, "spec.nodeName=b", "spec.nodeName=", other, "metadata.name=p,spec.nodeName=b", ""];
    let (mut state, mut watchers) = watched(selectors);
    for (revision, node) in (2..).zip(["", "a", "a", "b"]) {
        place(&mut state, node, revision);
    }
    let expected = ["A3 M4 D5", "A3 M4 D5", "A5", "A2 D3", "A2 D3 A5", "A5", "A2 M3 M4 M5"];
    assert!(state.queued() > 0);
    assert_eq!(watchers.each_mut().map(told), expected);
    assert_eq!((state.sizes().watchers, state.queued()), (7, 0));
    place(&mut state, "b", 6);
    drop(watchers);
    assert_eq!((state.sizes().watchers, state.queued()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn only_a_crowd_rests_and_longer_while_changes_keep_coming() {
    async fn rest<const N: usize>(changes: i64) -> u128 {
        let (mut state, watchers) = watched([""; N]);
        (0..changes).for_each(|number| place(&mut state, "a", 2 + number));
        let begun = tokio::time::Instant::now();
        watchers[0].rest().await;
        begun.elapsed().as_millis()
    }
    assert_eq!([rest::<99>(5).await, rest::<500>(1).await, rest::<500>(5).await], [0, 10, 40]);
}

#[test]
fn old_changes_are_forgotten_but_for_the_last_ones() {
    let ((mut state, []), begun) = (watched([]), tokio::time::Instant::now());
    let mut kept = |revisions: std::ops::Range<i64>, minutes: u64| {
        revisions.for_each(|revision| place(&mut state, "a", revision));
        state.age(begun + Duration::from_mins(minutes));
        (1..)
            .find_map(|revision| Some((revision, state.history.since(revision).ok()?.count())))
            .expect("some")
    };
    assert_eq!(kept(2..201, 0), (1, 199));
    assert_eq!(kept(201..501, 4), (1, 499));
    assert_eq!(kept(0..0, 5), (200, 300));
    assert_eq!(kept(0..0, 10), (400, 100));
}
