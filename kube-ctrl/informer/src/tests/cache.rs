//! Tests for the informer cache.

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
fn own_write_is_visible_and_survives_stale_list() {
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
fn late_write_response_does_not_resurrect_deleted_object() {
    let informer = Informer::default();
    informer.replace(vec![], 5);
    informer.apply(pod("a", "1", 6));
    informer.remove(&pod("a", "1", 7));
    informer.absorb(pod("a", "1", 6));
    assert_eq!(names(&informer), [""; 0]);
}

#[test]
fn own_deletion_is_not_undone_by_stale_watch_event() {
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
fn index_tracks_updates_and_deletions() {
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
fn index_lookup_by_rarest_uses_key_with_fewest_objects() {
    let informer = Informer::<Pod>::default();
    informer.index("uid", |pod| pod.metadata.uid.clone().into_iter().collect());
    informer.replace(vec![pod("a", "1", 1), pod("b", "1", 2), pod("c", "2", 3)], 3);
    let count = |index_keys: [&str; 2]| informer.by_rarest("uid", &index_keys.map(String::from)).len();
    assert_eq!([["1", "1"], ["1", "2"], ["1", "3"]].map(count), [2, 1, 0]);
}

proptest! {
    /// For any interleaving of create responses and watch events, each pod is counted exactly once as soon as
    /// its create has returned. A ReplicaSet therefore never creates too many pods.
    #[test]
    fn created_pods_are_counted_once_in_any_event_order(delivered in proptest::collection::vec(0usize..8, 0..16)) {
        let informer = Informer::default();
        informer.replace(vec![], 0);
        let (mut answered, mut watched) = (0u64, 0u64);
        for step in delivered {
            if step % 2 == 0 || watched == answered {
                answered += 1;
                // Sometimes the watch event arrives before the create response.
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

/// Runs an informer until it has consumed all scripted responses.
async fn run_script(script: Vec<ScriptedResponse>) -> Informer<Pod> {
    run_script_with(Informer::default(), script).await
}

async fn run_script_with(informer: Informer<Pod>, script: Vec<ScriptedResponse>) -> Informer<Pod> {
    let (source, requests) = source(script.clone());
    let done = async {
        let deadline = Deadline::start();
        while requests.lock().len() <= script.len() {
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
async fn undecodable_object_keeps_last_version_until_deleted() {
    let initial_script = || {
        vec![
            list("5", "", &[super::pod("a", "3"), malformed_pod("x", "4")]),
            watch(&[("MODIFIED", malformed_pod("a", "6")), ("ADDED", super::pod("b", "7"))]),
        ]
    };
    let informer = run_script(initial_script()).await;
    assert!(informer.is_synced());
    assert_eq!(
        (names(&informer), unreadable(&informer)),
        (vec!["a".into(), "b".into()], vec!["ns/a".into(), "ns/x".into()])
    );
    assert_eq!(informer.get(&key("a")).unwrap().metadata.resource_version.as_deref(), Some("3"));

    let relisted = [watch(&[("ERROR", json!({"code": 410}))]), list("9", "", &[malformed_pod("a", "6")])];
    let informer = run_script(initial_script().into_iter().chain(relisted).collect()).await;
    assert_eq!((names(&informer), unreadable(&informer)), (vec!["a".into()], vec!["ns/a".into()]));

    let mut successor = malformed_pod("a", "8");
    successor["metadata"]["uid"] = "another".into();
    for end in [("DELETED", malformed_pod("a", "8")), ("MODIFIED", successor)] {
        let informer = run_script(initial_script().into_iter().chain([watch(&[end])]).collect()).await;
        assert_eq!(names(&informer), ["b"]);
    }
    let repaired = watch(&[("MODIFIED", super::pod("a", "8"))]);
    let informer = run_script(initial_script().into_iter().chain([repaired]).collect()).await;
    assert_eq!(unreadable(&informer), ["ns/x"]);
}

#[tokio::test(start_paused = true)]
async fn undecodable_object_triggers_unreadable_handler() {
    let informer = Informer::default();
    let notifications = Arc::new(Mutex::new(Vec::new()));
    let log = notifications.clone();
    informer.on_unreadable(move |object, is_gone| {
        log.lock().push(format!(
            "{}{}",
            if is_gone { '-' } else { '?' },
            object.metadata.name.as_deref().unwrap()
        ));
    });
    let watched = [
        ("MODIFIED", malformed_pod("a", "6")),
        ("DELETED", malformed_pod("a", "7")),
        ("ERROR", json!({"code": 410})),
    ];
    let script = vec![
        list("5", "", &[malformed_pod("a", "3"), malformed_pod("b", "4")]),
        watch(&watched),
        list("9", "", &[]),
    ];
    run_script_with(informer, script).await;
    assert_eq!(*notifications.lock(), ["?a", "?b", "?a", "-a", "-b"]);
}

#[tokio::test(start_paused = true)]
async fn write_response_clears_undecodable_object() {
    let informer = Informer::default();
    informer.absorb(pod("a", "a", 7));
    let watched = watch(&[("ADDED", malformed_pod("a", "6")), ("MODIFIED", super::pod("a", "7"))]);
    let informer = run_script_with(informer, vec![list("5", "", &[]), watched]).await;
    assert_eq!((names(&informer), unreadable(&informer)), (vec!["a".into()], vec![]));
}

#[tokio::test(start_paused = true)]
async fn metadata_informer_caches_malformed_objects() {
    let mut bad = malformed_pod("a", "3");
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
async fn unserved_kind_marks_informer_absent_not_synced() {
    let (source, _) = source(vec![failure(404), list("5", "", &[])]);
    let informer = Informer::<Pod>::default();
    tokio::select! {
        () = informer.follow(source, decode) => {}
        () = informer.settled() => {}
    }
    assert!(informer.is_absent() && !informer.is_synced());
}

#[tokio::test(start_paused = true)]
async fn informer_decodes_each_version_once() {
    static READ: parking_lot::Mutex<Vec<String>> = parking_lot::Mutex::new(Vec::new());
    fn read(text: &str) -> Result<Pod, crate::ReadError> {
        READ.lock().push(crate::ObjectIdentity::of(text).version.into());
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
async fn parallel_page_decoding_completes_before_watch_starts() {
    let page = |number: usize| {
        let pods = (0..20).map(|at| super::pod(&format!("{number}-{at}"), "3"));
        let items: Vec<_> = pods.chain([malformed_pod(&format!("odd-{number}"), "2")]).collect();
        list("5", "more", &items)
    };
    let aborted_list = [list("4", "more", &[super::pod("old", "1")]), failure(410)];
    let (source, requests) =
        source(aborted_list.into_iter().chain((0..9).map(page)).chain([list("5", "", &[])]).collect());
    let informer = Informer::<Pod>::default();
    let watches = async {
        let deadline = Deadline::start();
        while !requests.lock().last().is_some_and(|uri| uri.contains("watch=true")) {
            deadline.sleep(std::time::Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = informer.follow(source, decode) => {}
        () = watches => {}
    }
    assert_eq!((informer.list().len(), informer.get(&key("old"))), (180, None));
    assert_eq!(unreadable(&informer), Vec::from_iter((0..9).map(|number| format!("ns/odd-{number}"))));
    assert!(requests.lock().last().unwrap().ends_with("resourceVersion=5"), "{requests:?}");
}

#[tokio::test]
async fn list_is_decoded_on_configured_runtime() {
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

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn large_list_is_applied_off_the_informer_task() {
    let pods: Vec<_> = (0..2000).map(|number| super::pod(&format!("p{number}"), "3")).collect();
    let (source, _) = source(vec![list("5", "", &pods)]);
    let informer = Informer::<Pod>::default();
    let threads = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&threads);
    informer.on_change(move |_| record.lock().push(std::thread::current().id()));
    tokio::select! {
        () = informer.follow_text(source, |text| Ok(serde_json::from_str(text)?)) => {}
        _ = informer.synced() => {}
    }
    let threads = threads.lock();
    assert!(threads.len() == 2000 && !threads.contains(&std::thread::current().id()));
}

#[test]
fn panic_in_handler_or_index_skips_one_object() {
    let informer = Informer::<Pod>::default();
    let name_of = |pod: &Pod| match pod.metadata.name.as_deref() {
        Some("bad") => panic!("boom"),
        name => vec![name.unwrap().to_owned()],
    };
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    informer.index("name", name_of);
    informer.on_change(move |change| log.lock().extend(name_of(change.latest().unwrap())));

    informer.replace(vec![pod("bad", "1", 1), pod("good", "2", 2)], 2);
    assert_eq!(*seen.lock(), ["good"]);
    assert_eq!((informer.count(), informer.count_by_index("name", "good")), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn panic_in_decoder_makes_one_object_unreadable() {
    let (source, _) = source(vec![list("2", "", &[super::pod("bad", "1"), super::pod("good", "2")])]);
    let informer = Informer::<Pod>::default();
    let read = |text: &serde_json::value::RawValue| {
        assert!(!text.get().contains("bad"));
        decode(text)
    };
    tokio::select! {
        () = informer.follow(source, read) => unreachable!(),
        synced = tokio::time::timeout(std::time::Duration::from_secs(60), informer.synced()) => synced.unwrap(),
    }
    assert_eq!(names(&informer), ["good"]);
    assert_eq!(informer.unreadable()[0].key(), key("bad"));
}
