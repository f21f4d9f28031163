use std::sync::atomic::{AtomicUsize, Ordering};

use kube_api_http::config::Config;
use kube_api_kinds::kinds::Kinds;
use kube_api_schema::object::meta;
use kube_api_storage::cache::CacheEntry;
use kube_store::{MemoryStore, Store, StoreExt};

use super::*;

const CONFIG_MAP_KINDS: &[StaticGroupResource] = &[("", "configmaps"), ("", "no-such-kind")];

fn start_reader(store: &Arc<dyn Store>) -> ApiStateReader {
    ApiStateReader::start(Arc::clone(store), Arc::clone(Kinds::builtin()), Config::default())
}

fn names(objects: &WatchedObjects) -> Vec<String> {
    objects.list("", "configmaps").map(|map| meta(map, "name").to_owned()).collect()
}

fn entry(name: &str) -> Arc<CacheEntry> {
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let stored = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
    let key = name.to_owned().into();
    Arc::new(CacheEntry::new(kind, key, stored.to_string().into(), 1).unwrap())
}

#[tokio::test]
async fn materialized_view_tracks_stored_objects() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let root = "/registry/core/configmaps/n/";
    let object = |n| format!(r#"{{"metadata":{{"name":"{n}"}}}}"#);
    store.put(format!("{root}a"), object("a")).await.unwrap();
    let reader = start_reader(&store);
    let view = reader.view(CONFIG_MAP_KINDS, names);
    view.ready().await;
    assert_eq!(*view.get(), ["a"]);
    store.put(format!("{root}broken"), r#"{"metadata":{"name":"broken"},"data":{"a":tru}}"#).await.unwrap();
    store.put(format!("{root}b"), object("b")).await.unwrap();
    view.wait_until(|names| names == &["a", "b"]).await;
    store.delete(format!("{root}a")).await.unwrap();
    view.wait_until(|names| names == &["b"]).await;
    reader.stop.cancel();
    // The materialized view stops updating when the server shuts down, and keeps its last value.
    view.wait_until(|_| false).await;
    assert_eq!(*view.get(), ["b"]);
}

#[tokio::test]
async fn materialized_view_recomputes_once_per_burst_of_changes() {
    let kind = ("", "configmaps");
    let mut events = vec![(kind, ReflectorEvent::Replace(vec![entry("old"), entry("gone")]))];
    events.extend((10..60).map(|number| (kind, ReflectorEvent::Upsert(entry(&number.to_string())))));
    events.push((kind, ReflectorEvent::Delete("gone".into())));
    let (sender, receiver) =
        watch::channel(MaterializedViewState { value: Arc::new(Vec::new()), is_ready: false });
    let rounds = AtomicUsize::new(0);
    let compile = |objects: &WatchedObjects| {
        rounds.fetch_add(1, Ordering::Relaxed);
        names(objects)
    };
    let events = stream::select_all([stream::iter(events).boxed()]);
    compile_loop(events, WatchedObjects::new(CONFIG_MAP_KINDS), vec![kind], compile, sender).await;
    let compiled = MaterializedView(receiver).get();
    assert_eq!((compiled.len(), compiled.last().map(String::as_str)), (51, Some("old")));
    assert_eq!(rounds.into_inner(), 1);
}

#[tokio::test(start_paused = true)]
async fn materialized_view_of_few_objects_is_not_paced() {
    let took = Duration::from_millis(10);
    let mut pacer = Pacer::new(MAX_PAUSE);
    let mut longest = |objects| (0..20).map(|_| pause_after(took, objects, &mut pacer)).max().unwrap();
    assert_eq!([longest(200), longest(2000)], [took * PAUSE_FACTOR, MAX_PAUSE]);
}

#[test]
fn materialized_view_skips_unparsable_objects() {
    let mut objects = WatchedObjects::new(CONFIG_MAP_KINDS);
    objects.apply(CONFIG_MAP_KINDS[0], ReflectorEvent::Replace(vec![entry("1"), entry("x"), entry("3")]));
    let numbers = |objects: &WatchedObjects| -> Vec<u32> {
        objects.parse_each("", "configmaps", |map| meta(map, "name").parse::<u32>()).collect()
    };
    assert_eq!(numbers(&objects), [1, 3]);
    objects.apply(CONFIG_MAP_KINDS[0], ReflectorEvent::Replace(vec![entry("3"), entry("4")]));
    assert_eq!(numbers(&objects), [3, 4]);
}

#[test]
fn materialized_view_decodes_objects_again_after_cache_drop() {
    let mut objects = WatchedObjects::new(CONFIG_MAP_KINDS);
    // Only an object decoded from its stored bytes has a resourceVersion.
    objects.add(CONFIG_MAP_KINDS[0], serde_json::json!({"metadata": {"name": "a"}}));
    let versions = |objects: &WatchedObjects| -> Vec<String> {
        objects.list("", "configmaps").map(|map| meta(map, "resourceVersion").to_owned()).collect()
    };
    assert_eq!(versions(&objects), [""]);
    objects.drop_decoded();
    assert_eq!(versions(&objects), ["0"]);
}

#[test]
fn view_compiles_each_revision_once() {
    let kind = CONFIG_MAP_KINDS[0];
    let calls = AtomicUsize::new(0);
    let mut objects = WatchedObjects::new(CONFIG_MAP_KINDS);
    let mut compile_after = |name| {
        objects.apply(kind, ReflectorEvent::Upsert(entry(name)));
        objects.drop_decoded();
        objects
            .compile_each(kind, |_| calls.fetch_add(1, Ordering::Relaxed))
            .map(|call| *call)
            .collect::<Vec<_>>()
    };
    assert_eq!(compile_after("a"), [0]);
    assert_eq!(compile_after("b"), [0, 1]);
    assert_eq!(compile_after("a"), [2, 1]);
}
