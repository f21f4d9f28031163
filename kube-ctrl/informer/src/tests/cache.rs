//! What an informer holds.

use proptest::prelude::*;
use test_support::Deadline;

use super::*;
use crate::{Informer, decode, decode_metadata};

fn key(name: &str) -> Key {
    Key::new("ns", name)
}

fn pod(name: &str, uid: &str, revision: u64) -> Pod {
    let mut pod: Pod = serde_json::from_value(super::pod(name, &revision.to_string())).unwrap();
    pod.metadata.uid = Some(uid.to_owned());
    pod
}

fn names(informer: &Informer<Pod>) -> Vec<String> {
    informer.list().iter().map(|pod| pod.metadata.name.clone().unwrap()).collect()
}

#[test]
fn own_writes_are_visible_at_once_and_stay() {
    let informer = Informer::default();
    informer.replace(vec![pod("a", "1", 3)], 5);
    informer.absorb(pod("b", "2", 6));
    assert_eq!(names(&informer), ["a", "b"]);
    informer.replace(vec![pod("a", "1", 3)], 5);
    assert_eq!(names(&informer), ["a", "b"], "a list older than the write must not undo it");
    informer.replace(vec![pod("a", "1", 3)], 7);
    assert_eq!(names(&informer), ["a"]);
}

#[test]
fn an_answer_that_comes_late_raises_no_ghost() {
    let informer = Informer::default();
    informer.replace(vec![], 5);
    informer.apply(pod("a", "1", 6));
    informer.remove(&pod("a", "1", 7));
    informer.absorb(pod("a", "1", 6));
    assert_eq!(names(&informer), [""; 0]);
}

#[test]
fn own_deletions_are_not_undone_by_older_events() {
    let informer = Informer::default();
    informer.replace(vec![pod("a", "1", 3)], 5);
    informer.absorb_deleted(&key("a"), "1");
    informer.apply(pod("a", "1", 6));
    assert_eq!(names(&informer), [""; 0]);
    informer.remove(&pod("a", "1", 7));
    informer.apply(pod("a", "2", 8));
    assert_eq!(names(&informer), ["a"], "a successor of the same name is another object");
}

#[test]
fn indexes_follow_changes() {
    let informer = Informer::<Pod>::default();
    informer.index("uid", |pod| pod.metadata.uid.clone().into_iter().collect());
    informer.apply(pod("a", "1", 1));
    informer.apply(pod("a", "2", 2));
    assert!(informer.by_index("uid", "1").is_empty());
    assert_eq!(informer.by_index("uid", "2").len(), 1);
    informer.remove(&pod("a", "2", 3));
    assert!(informer.by_index("uid", "2").is_empty());
}

#[test]
fn the_rarest_index_key_gives_the_candidates() {
    let informer = Informer::<Pod>::default();
    informer.index("uid", |pod| pod.metadata.uid.clone().into_iter().collect());
    informer.replace(vec![pod("a", "1", 1), pod("b", "1", 2), pod("c", "2", 3)], 3);
    let count = |words: [&str; 2]| informer.by_rarest("uid", &words.map(String::from)).len();
    assert_eq!([["1", "1"], ["1", "2"], ["1", "3"]].map(count), [2, 1, 0]);
}

proptest! {
    /// Whatever the order in which the answers to our creates and the watch's events arrive, every pod is counted
    /// exactly once as soon as its create was answered: a set can therefore never create too many.
    #[test]
    fn creations_are_never_forgotten(delivered in proptest::collection::vec(0usize..8, 0..16)) {
        let informer = Informer::default();
        informer.replace(vec![], 0);
        let (mut answered, mut watched) = (0u64, 0u64);
        for step in delivered {
            if step % 2 == 0 || watched == answered {
                answered += 1;
                // Sometimes the watch is faster than the answer.
                if step == 4 {
                    while watched < answered {
                        watched += 1;
                        informer.apply(pod(&format!("p{watched}"), &format!("u{watched}"), watched));
                    }
                }
                informer.absorb(pod(&format!("p{answered}"), &format!("u{answered}"), answered));
            } else {
                watched += 1;
                informer.apply(pod(&format!("p{watched}"), &format!("u{watched}"), watched));
            }
            prop_assert_eq!(informer.list().len() as u64, answered);
        }
    }
}

/// Follows until the script is at its end.
async fn followed(script: Vec<Answer>) -> Informer<Pod> {
    followed_by(Informer::default(), script).await
}

async fn followed_by(informer: Informer<Pod>, script: Vec<Answer>) -> Informer<Pod> {
    let (source, asked) = source(script.clone());
    let done = async {
        let deadline = Deadline::start();
        while asked.lock().len() <= script.len() {
            deadline.sleep(std::time::Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = informer.follow(source, decode) => {}
        () = done => {}
    }
    informer
}

fn unreadable(informer: &Informer<Pod>) -> Vec<String> {
    informer.unreadable().iter().map(|object| object.key().to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_read_stays_as_it_was_until_it_is_gone() {
    let known = || {
        vec![
            list("5", "", &[super::pod("a", "3"), odd("x", "4")]),
            watch(&[("MODIFIED", odd("a", "6")), ("ADDED", super::pod("b", "7"))]),
        ]
    };
    let informer = followed(known()).await;
    assert!(informer.is_synced());
    assert_eq!(
        (names(&informer), unreadable(&informer)),
        (vec!["a".into(), "b".into()], vec!["ns/a".into(), "ns/x".into()])
    );
    assert_eq!(informer.get(&key("a")).unwrap().metadata.resource_version.as_deref(), Some("3"));

    let relisted = [watch(&[("ERROR", json!({"code": 410}))]), list("9", "", &[odd("a", "6")])];
    let informer = followed(known().into_iter().chain(relisted).collect()).await;
    assert_eq!((names(&informer), unreadable(&informer)), (vec!["a".into()], vec!["ns/a".into()]));

    let mut successor = odd("a", "8");
    successor["metadata"]["uid"] = "another".into();
    for end in [("DELETED", odd("a", "8")), ("MODIFIED", successor)] {
        let informer = followed(known().into_iter().chain([watch(&[end])]).collect()).await;
        assert_eq!(names(&informer), ["b"]);
    }
    let healed = watch(&[("MODIFIED", super::pod("a", "8"))]);
    let informer = followed(known().into_iter().chain([healed]).collect()).await;
    assert_eq!(unreadable(&informer), ["ns/x"]);
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_read_is_told_of_all_the_same() {
    let (informer, told) = (Informer::default(), Arc::new(Mutex::new(Vec::new())));
    let log = told.clone();
    informer.on_unreadable(move |object, is_gone| {
        log.lock().push(format!(
            "{}{}",
            if is_gone { '-' } else { '?' },
            object.metadata.name.as_deref().unwrap()
        ));
    });
    let watched = [("MODIFIED", odd("a", "6")), ("DELETED", odd("a", "7")), ("ERROR", json!({"code": 410}))];
    let script = vec![list("5", "", &[odd("a", "3"), odd("b", "4")]), watch(&watched), list("9", "", &[])];
    followed_by(informer, script).await;
    assert_eq!(*told.lock(), ["?a", "?b", "?a", "-a", "-b"]);
}

#[tokio::test(start_paused = true)]
async fn an_object_that_our_own_write_has_healed_can_be_read() {
    let informer = Informer::default();
    informer.absorb(pod("a", "a", 7));
    let watched = watch(&[("ADDED", odd("a", "6")), ("MODIFIED", super::pod("a", "7"))]);
    let informer = followed_by(informer, vec![list("5", "", &[]), watched]).await;
    assert_eq!((names(&informer), unreadable(&informer)), (vec!["a".into()], vec![]));
}

#[tokio::test(start_paused = true)]
async fn who_asks_for_metadata_has_every_object() {
    let mut bad = odd("a", "3");
    bad["metadata"]["labels"] = json!({"a": 1});
    let (source, _) = source(vec![list("5", "", &[bad])]);
    let informer = Informer::default();
    tokio::select! {
        () = informer.follow(source, decode_metadata) => {}
        () = informer.synced() => {}
    }
    assert_eq!(informer.get(&key("a")).unwrap().metadata.uid.as_deref(), Some("a"));
}

#[tokio::test(start_paused = true)]
async fn a_kind_that_is_not_there_settles_the_cache_without_filling_it() {
    let (source, _) = source(vec![failure(404), list("5", "", &[])]);
    let informer = Informer::<Pod>::default();
    tokio::select! {
        () = informer.follow(source, decode) => {}
        () = informer.settled() => {}
    }
    assert!(informer.is_absent() && !informer.is_synced());
}

#[tokio::test(start_paused = true)]
async fn no_version_is_decoded_twice() {
    static READ: parking_lot::Mutex<Vec<String>> = parking_lot::Mutex::new(Vec::new());
    fn read(text: &str) -> Result<Pod, crate::ReadError> {
        READ.lock().push(crate::Head::of(text).version.into());
        Ok(serde_json::from_str(text)?)
    }
    let pod = super::pod;
    let events = [("ADDED", pod("ours", "2")), ("ADDED", pod("b", "3")), ("DELETED", pod("a", "4"))];
    let again = list("5", "", &[pod("b", "3"), pod("c", "5"), pod("ours", "2")]);
    let (source, _) = source(vec![list("1", "", &[pod("a", "1")]), watch(&events), failure(410), again]);
    let pods = Informer::default();
    pods.absorb_text(&pod("ours", "2").to_string(), read);
    _ = tokio::time::timeout(std::time::Duration::from_secs(60), pods.follow_text(source, read)).await;
    pods.absorb_text(&pod("c", "5").to_string(), read);
    assert_eq!(*READ.lock(), ["2", "1", "3", "5"]);
    assert_eq!(pods.list().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn pages_that_are_decoded_side_by_side_are_all_there_and_the_watch_begins_after_them() {
    let page = |number: usize| {
        let pods = (0..20).map(|at| super::pod(&format!("{number}-{at}"), "3"));
        let items: Vec<_> = pods.chain([odd(&format!("odd-{number}"), "2")]).collect();
        list("5", "more", &items)
    };
    let given_up = [list("4", "more", &[super::pod("old", "1")]), failure(410)];
    let (source, asked) =
        source(given_up.into_iter().chain((0..9).map(page)).chain([list("5", "", &[])]).collect());
    let informer = Informer::<Pod>::default();
    let watches = async {
        let deadline = Deadline::start();
        while !asked.lock().last().is_some_and(|uri| uri.contains("watch=true")) {
            deadline.sleep(std::time::Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = informer.follow(source, decode) => {}
        () = watches => {}
    }
    assert_eq!((informer.list().len(), informer.get(&key("old"))), (180, None));
    assert_eq!(unreadable(&informer), Vec::from_iter((0..9).map(|number| format!("ns/odd-{number}"))));
    assert!(asked.lock().last().unwrap().ends_with("resourceVersion=5"), "{asked:?}");
}

#[tokio::test]
async fn lists_are_decoded_where_the_source_says() {
    fn named(text: &str) -> Result<Pod, crate::ReadError> {
        let mut pod: Pod = serde_json::from_str(text)?;
        pod.metadata.generate_name = std::thread::current().name().map(str::to_owned);
        Ok(pod)
    }
    let mut decoders = tokio::runtime::Builder::new_multi_thread();
    let decoders = decoders.worker_threads(1).thread_name("decoder").build().unwrap();
    let (source, _) = source(vec![list("5", "", &[super::pod("a", "3")])]);
    let informer = Informer::<Pod>::default();
    tokio::select! {
        () = informer.follow_text(source.decoded_on(decoders.handle().clone()), named) => {}
        _ = informer.synced() => {}
    }
    decoders.shutdown_background();
    assert_eq!(informer.get(&key("a")).unwrap().metadata.generate_name.as_deref(), Some("decoder"));
}
