use super::{Executor, Informers, Key, Plan, Queue, Reconcile, Recorder, Wiring, Worker};
use crate::Clock;
use crate::error::Result;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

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
    ["a", "b", "c"].iter().for_each(|name| queue.add(key(name)));
    assert_eq!(queue.len(), 2);
    assert!(queue.overflowed());
    assert!(!queue.overflowed(), "said once");
    queue.close();
    assert_eq!(queue.next().await, None);
}

#[test]
fn queue_capacity_limits_total_key_bytes() {
    let queue = Queue::new(1000);
    (0..9).for_each(|number| queue.add(key(&format!("{number}{}", "x".repeat(100_000)))));
    assert_eq!((queue.len(), queue.overflowed()), (3, true));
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

#[tokio::test(start_paused = true)]
async fn worker_yields_during_many_keys_that_need_no_action() {
    let queue = Arc::new(Queue::new(10_000));
    let informers = Informers::unresponsive();
    let clock = Clock::system();
    (0..1000).for_each(|number| queue.add(key(&number.to_string())));
    let (recorder, _writer) = Recorder::new(informers.client(), clock);
    let executor = Executor::new(informers, recorder, "idle");
    let worker = Arc::new(Worker::new(Arc::new(IdleController), queue.clone(), executor, clock));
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
