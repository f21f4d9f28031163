use kube_api_kinds::kinds::Kinds;
use kube_api_values::selector::LabelSelector;
use kube_store::{MemoryStore, StoreExt};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::cache::{CacheWatcher, ObjectFilter, WatchCache, WatchStart};

const LIMIT: usize = 1 << 20;
const OBJECT_BYTES: usize = LIMIT / 10;

struct Fixture {
    store: Arc<MemoryStore>,
    config: Config,
    budget: WatchMemoryBudget,
}

impl Fixture {
    fn new(config: Config) -> Self {
        // With packing, most of a history is left in the store.
        let config = Config { memory_bytes: LIMIT * MACHINE_DIVISOR, pack_objects: false, ..config };
        Self { store: Arc::new(MemoryStore::new()), budget: WatchMemoryBudget::new(&config), config }
    }

    async fn cache(&self, prefix: &'static str) -> WatchCache {
        let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap().clone();
        let stop = CancellationToken::new();
        let cache =
            WatchCache::start(kind, prefix.into(), self.store.clone(), &self.config, &self.budget, stop);
        cache.wait_ready().await.unwrap();
        cache
    }

    async fn write(&self, cache: &WatchCache, bytes: usize, times: usize) {
        for _ in 0..times {
            let object = format!(r#"{{"metadata":{{}},"a":"{}"}}"#, "a".repeat(bytes));
            let revision = self.store.put(cache.0.prefix.clone(), object).await.unwrap();
            cache.wait_for(revision).await.unwrap();
            assert!(self.used() <= LIMIT, "{}", self.used());
        }
    }

    fn used(&self) -> usize {
        self.budget.0.used.load(Relaxed)
    }
}

fn watch(cache: &WatchCache, labels: &str) -> CacheWatcher {
    let labels = LabelSelector::parse(labels).unwrap();
    let prefix = cache.0.prefix.clone();
    let filter = ObjectFilter { kind: cache.kind().clone(), prefix, labels, fields: <_>::default() };
    cache.watch(filter, WatchStart::Now, false).unwrap()
}

fn drain(watcher: &mut CacheWatcher) -> usize {
    std::iter::from_fn(|| watcher.try_next().ok()).count()
}

#[tokio::test(start_paused = true)]
async fn largest_history_gives_way_even_after_its_kind_goes_quiet() {
    let fixture = Fixture::new(Config::default());
    let churning = fixture.cache("/a/").await;
    let ordinary = fixture.cache("/b/").await;
    let start = ordinary.0.state.lock().history.start();

    fixture.write(&ordinary, 1000, 10).await;
    fixture.write(&churning, OBJECT_BYTES, 29).await;
    let before = churning.stats().history;
    fixture.write(&ordinary, 1000, 300).await;

    assert!(churning.stats().history < before);
    assert_eq!(ordinary.0.state.lock().history.start(), start);
}

#[tokio::test(start_paused = true)]
async fn watcher_that_never_reads_expires_and_others_miss_nothing() {
    let fixture = Fixture::new(Config::default());
    let cache = fixture.cache("/a/").await;
    let mut stalled = [watch(&cache, ""), watch(&cache, "!other")];
    // A change counts once, however many queues hold it.
    let mut reading: Vec<_> = (0..50).map(|number| watch(&cache, &format!("!a{number}"))).collect();
    reading.push(watch(&cache, ""));

    for _ in 0..30 {
        fixture.write(&cache, OBJECT_BYTES, 1).await;
        assert!(reading.iter_mut().all(|watcher| drain(watcher) == 1));
    }

    assert!(stalled.iter_mut().all(|watcher| drain(watcher) == 0 && watcher.is_expired()));
    assert_eq!(fixture.used(), cache.stats().history);
}

#[tokio::test(start_paused = true)]
async fn backlog_of_terminated_watcher_counts_until_it_expires() {
    let fixture = Fixture::new(Config { watch_queue: 4, watch_ring_bytes: 1, ..Config::default() });
    let cache = fixture.cache("/a/").await;
    let mut watchers = Vec::new();
    for _ in 0..10 {
        watchers.push(watch(&cache, ""));
        fixture.write(&cache, OBJECT_BYTES, 5).await;
        cache.terminate_watchers();
    }

    let outcome = |watcher: &mut CacheWatcher| (drain(watcher), watcher.is_expired());
    assert_eq!(outcome(&mut watchers[0]), (0, true));
    assert_eq!(outcome(&mut watchers[9]), (4, false));

    drop(watchers);
    cache.stop();
    assert_eq!(fixture.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn history_counts_large_object_that_a_small_one_replaced() {
    let fixture = Fixture::new(Config { watch_ring_bytes: 1, ..Config::default() });
    let cache = fixture.cache("/a/").await;
    fixture.write(&cache, OBJECT_BYTES, 1).await;
    fixture.write(&cache, 1, 1).await;
    assert!(cache.stats().history > OBJECT_BYTES);
}
