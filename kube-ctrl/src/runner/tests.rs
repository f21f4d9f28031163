use super::retries::Retries;
use super::{
    DynControllerAdapter, Executor, Informers, Key, Plan, Queue, Reconcile, Recorder, Target, Wiring, Worker,
};
use crate::error::Result;
use crate::{Clock, Config, ControllerManager, Metrics};
use futures::FutureExt;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::core::Status;
use parking_lot::Mutex;
use serde_json::{from_value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

fn key(name: &str) -> Key {
    Key::new("ns", name)
}

#[tokio::test(start_paused = true)]
async fn queue_deduplicates_and_requeues_key_added_in_flight() {
    let queue = Queue::new(10);
    queue.add(key("a"));
    queue.add(key("a"));
    assert_eq!(queue.next().await, Some(key("a")));
    queue.add(key("a"));
    assert!(
        tokio::time::timeout(Duration::from_secs(1), queue.next()).await.is_err(),
        "it is still worked on"
    );
    queue.done(&key("a"));
    assert_eq!(queue.next().await, Some(key("a")));
}

#[tokio::test(start_paused = true)]
async fn queue_backoff_doubles_to_cap_and_resets_on_forget() {
    let queue = Queue::new(10);
    let mut delays = Vec::new();
    for _ in 0..20 {
        let start = Instant::now();
        queue.add_rate_limited(key("a"));
        queue.next().await;
        queue.done(&key("a"));
        delays.push(start.elapsed().as_millis());
    }
    assert_eq!(delays[..4], [5, 10, 20, 40]);
    assert_eq!(delays[18..], [1_000_000, 1_000_000]);
    queue.forget(&key("a"));
    let start = Instant::now();
    queue.add_rate_limited(key("a"));
    queue.next().await;
    assert_eq!(start.elapsed(), Duration::from_millis(5));
}

#[tokio::test(start_paused = true)]
async fn queue_add_after_keeps_earliest_delay() {
    let queue = Queue::new(10);
    let start = Instant::now();
    queue.add_after(key("a"), Duration::from_secs(60));
    queue.add_after(key("a"), Duration::from_secs(3));
    queue.add_after(key("a"), Duration::from_secs(30));
    assert_eq!(queue.next().await, Some(key("a")));
    assert_eq!(start.elapsed(), Duration::from_secs(3));
    queue.done(&key("a"));
    assert!(tokio::time::timeout(Duration::from_secs(100), queue.next()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn full_queue_drops_keys_and_reports_overflow() {
    let queue = Queue::new(2);
    for name in ["a", "b", "c"] {
        queue.add(key(name));
    }
    assert_eq!(queue.len(), 2);
    assert!(queue.take_overflowed());
    assert!(!queue.take_overflowed(), "said once");
    queue.close();
    assert_eq!(queue.next().await, None);
}

#[test]
fn queue_capacity_limits_total_key_bytes() {
    let queue = Queue::new(1000);
    (0..9).for_each(|number| queue.add(key(&format!("{number}{}", "x".repeat(100_000)))));
    assert_eq!((queue.len(), queue.take_overflowed()), (3, true));
}

#[tokio::test(start_paused = true)]
async fn refill_requeues_keys_dropped_on_overflow() {
    let queue = Arc::new(Queue::new(3));
    let wiring = Wiring::new(Informers::unresponsive(), queue.clone());
    let all = 0..50;
    let keys = all.clone().map(|number| key(&number.to_string()));
    let found = keys.clone();
    wiring.add_key_source(move || Box::new(found.clone()));
    tokio::spawn(wiring.refill());
    keys.for_each(|key| queue.add(key));
    let mut seen = BTreeSet::new();
    while seen.len() < all.len() {
        let next = tokio::time::timeout(Duration::from_secs(60), queue.next()).await;
        let next = next.expect("nothing is lost").unwrap();
        queue.done(&next);
        seen.insert(next);
    }
}

#[tokio::test(start_paused = true)]
async fn owned_object_enqueues_only_its_controller_even_if_cluster_scoped() {
    let informers = Informers::unresponsive();
    let queue = Arc::new(Queue::new(10));
    let maps = Wiring::new(informers.clone(), queue.clone()).owns::<Node, ConfigMap>();
    let node: Node = from_value(json!({"metadata": {"name": "n1"}})).unwrap();
    informers.get().apply(node.clone());

    for (name, kind, is_controller, expected) in
        [("a", "Pod", true, None), ("b", "Node", false, None), ("c", "Node", true, Some(Key::of(&node)))]
    {
        let owner =
            json!({"apiVersion": "v1", "kind": kind, "name": "n1", "uid": "", "controller": is_controller});
        let metadata = json!({"namespace": "ns", "name": name, "ownerReferences": [owner]});
        maps.apply(from_value(json!({"metadata": metadata})).unwrap());
        assert_eq!(queue.next().now_or_never().flatten(), expected, "{name}");
    }
}

#[tokio::test]
async fn cache_of_another_controller_is_not_written_back() {
    let informers = Informers::unresponsive();
    let map: ConfigMap = from_value(json!({"metadata": {"name": "a"}})).unwrap();
    informers.get().apply(map.clone());
    assert!(informers.cached_json(&Target::of(&map)).is_some());
    let full = informers.share(informers.client(), super::CachedFields::All);
    assert_eq!(full.cached_json(&Target::of(&map)), None);
}

struct IdleController;

impl Reconcile for IdleController {
    type View = ();

    fn name(&self) -> &'static str {
        "idle"
    }

    fn wire(&self, _: &Wiring) {}

    async fn observe(&self, _: &Key) -> Result<Option<()>> {
        Ok(Some(()))
    }

    fn plan(&self, (): &(), _: jiff::Timestamp) -> Plan {
        Plan::nothing()
    }
}

fn worker(controller: Arc<impl Reconcile>, queue: Arc<Queue>) -> Arc<Worker> {
    let informers = Informers::unresponsive();
    let clock = Clock::system();
    let (recorder, _) = Recorder::new(informers.client(), clock);
    Arc::new(Worker {
        executor: Executor::new(informers, recorder, controller.name()),
        controller: Arc::new(DynControllerAdapter(controller)),
        queue,
        clock,
        metrics: Metrics::default(),
        panics: tokio::sync::watch::Sender::default(),
        failure_log: None,
        last_warning: Mutex::default(),
    })
}

#[tokio::test(start_paused = true)]
async fn worker_yields_during_many_keys_that_need_no_action() {
    let queue = Arc::new(Queue::new(10_000));
    (0..1000).for_each(|number| queue.add(key(&number.to_string())));
    let worker = worker(Arc::new(IdleController), queue.clone());
    let mut running = Box::pin(worker.run(CancellationToken::new()));
    assert!(futures::poll!(&mut running).is_pending());
    assert!((800..1000).contains(&queue.len()), "{}", queue.len());
}

#[tokio::test(start_paused = true)]
async fn queue_counts_failures_apart_from_other_retries() {
    let queue = Queue::new(10);
    queue.add_rate_limited(key("a"));
    assert_eq!(queue.count_failure(&key("a")), 1);
    assert_eq!(queue.count_failure(&key("a")), 2);

    queue.forget(&key("a"));
    assert_eq!(queue.count_failure(&key("a")), 1);
}

#[tokio::test(start_paused = true)]
async fn queue_lets_namespaces_take_turns() {
    let queue = Queue::new(10);
    for (namespace, name) in [("busy", "1"), ("busy", "2"), ("busy", "3"), ("calm", "1"), ("calm", "2")] {
        queue.add(Key::new(namespace, name));
    }

    let mut order = Vec::new();
    while let Some(Some(key)) = queue.next().now_or_never() {
        order.push(key.to_string());
    }
    assert_eq!(order, ["busy/1", "calm/1", "busy/2", "calm/2", "busy/3"]);
}

#[tokio::test(start_paused = true)]
async fn queue_keeps_spare_workers_from_namespace_that_hangs() {
    let queue = Queue::new(10);
    let next = || queue.next().now_or_never().flatten();
    assert_eq!(queue.add_spare_workers(2), 5);
    for name in ["a", "b", "c"] {
        queue.add(key(name));
    }
    assert_eq!([next(), next(), next()], [Some(key("a")), Some(key("b")), None]);

    let bystander = Key::new("other", "web");
    queue.add(bystander.clone());
    assert_eq!(next().as_ref(), Some(&bystander));
    queue.done(&bystander);
    assert_eq!(next(), None);

    queue.done(&key("a"));
    assert_eq!(next(), Some(key("c")));
}

#[test]
fn retries_are_paced_only_in_namespace_with_many_failing_keys() {
    let mut retries = Retries::default();
    let keys = Vec::from_fn(1000, |number| key(&number.to_string()));
    let delays = Vec::from_iter(keys.iter().map(|key| retries.pace(key).as_millis()));
    assert_eq!([delays[99], delays[100], delays[999]], [0, 1010, 10_000]);
    assert_eq!(retries.pace(&keys[0]), Duration::from_secs(10));
    assert_eq!(retries.pace(&Key::new("other", "web")), Duration::ZERO);

    for key in &keys {
        retries.forget(key);
    }
    assert_eq!(retries.pace(&keys[0]), Duration::ZERO);
}

/// Records the keys that it observes. It panics on `panics`, and finds the store full on `refused`.
#[derive(Default)]
struct FaultyController(Mutex<Vec<(String, Instant)>>);

impl Reconcile for FaultyController {
    type View = ();

    fn name(&self) -> &'static str {
        "faulty"
    }

    fn wire(&self, _: &Wiring) {}

    async fn observe(&self, key: &Key) -> Result<Option<()>> {
        self.0.lock().push((key.name.clone(), Instant::now()));
        match key.name.as_str() {
            "panics" => panic!("boom"),
            "refused" => Err(kube::Error::Api(Status::failure("no space", "").with_code(503).boxed()).into()),
            _ => Ok(None),
        }
    }

    fn plan(&self, (): &(), _: jiff::Timestamp) -> Plan {
        Plan::nothing()
    }
}

/// Runs one worker of a [`FaultyController`] on some keys, and returns what it has observed.
async fn run_faulty(names: &[&str], duration: Duration) -> Vec<(String, Instant)> {
    let queue = Arc::new(Queue::new(10));
    for name in names {
        queue.add(key(name));
    }

    let controller = Arc::new(FaultyController::default());
    let worker = worker(controller.clone(), queue);
    tokio::time::timeout(duration, worker.run(CancellationToken::new())).await.unwrap_err();
    std::mem::take(&mut controller.0.lock())
}

#[tokio::test(start_paused = true)]
async fn worker_survives_panic_and_retries_the_key() {
    let seen = run_faulty(&["panics", "fine"], Duration::from_millis(10)).await;
    assert_eq!(Vec::from_iter(seen.into_iter().map(|(name, _)| name)), ["panics", "fine", "panics"]);
}

#[tokio::test(start_paused = true)]
async fn backoff_stays_short_while_store_is_full() {
    let seen = run_faulty(&["refused"], Duration::from_mins(10)).await;
    let pauses = seen.array_windows().map(|[(_, earlier), (_, later)]| *later - *earlier);
    assert_eq!(pauses.max(), Some(Duration::from_secs(15)));
}

#[tokio::test(start_paused = true)]
async fn manager_fails_when_critical_task_panics() {
    let config = Config { controllers: Vec::new(), ..Config::default() };
    let manager = ControllerManager::new(Informers::unresponsive().client(), config).with(|informers| {
        informers.critical_tasks().spawn(&TaskTracker::new(), async { panic!("boom") });
        IdleController
    });
    let result = tokio::time::timeout(Duration::from_secs(60), manager.run(CancellationToken::new())).await;
    assert_eq!(result.unwrap().unwrap_err().to_string(), "the controller panicked: boom");
}
